//! Tests that errors distinguish a lack of file descriptors from a broken file.
//!
//! The test uses all file descriptors of its process, so it is a separate test program.

use chronik_gssapi::{Acceptor, is_shortage};
use std::fs::{self, File};
use std::io;
use std::path::Path;

/// A keytab with one key of `kafka/host@R`.
fn keytab() -> Vec<u8> {
    let principal = b"\0\x02\0\x01R\0\x05kafka\0\x04host\0\0\0\x01";
    // The time, the version, the type of encryption and the length of the key.
    let entry = [&principal[..], b"\0\0\0\0\x01\0\x12\0\x20", &[7; 32]].concat();
    [&[5, 2, 0, 0, 0, entry.len() as u8][..], &entry].concat()
}

#[test]
fn a_lack_of_descriptors_is_a_shortage_wherever_the_library_meets_it() {
    for (code, is_one) in [(libc::EMFILE, true), (libc::ENFILE, true), (libc::ENOMEM, true), (libc::EIO, false)] {
        assert_eq!(is_shortage(&io::Error::from_raw_os_error(code)), is_one, "{code}");
    }
    if let Err(why) = chronik_gssapi::load() {
        return eprintln!("skipped: {why}");
    }
    let home = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("shortage-{}", std::process::id()));
    fs::create_dir_all(home.join("included")).expect("created");
    fs::write(home.join("included/realm"), "[libdefaults]\ndefault_realm = R\n").expect("written");
    fs::write(home.join("keytab"), keytab()).expect("written");
    let limit = libc::rlimit { rlim_cur: 64, rlim_max: 64 };
    // SAFETY: the pointer is valid during the call.
    assert_eq!(unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &limit) }, 0);
    let settings = home.join("krb5.conf");
    // SAFETY: this is the only test of the process, so no other thread reads the variables.
    unsafe { std::env::set_var("KRB5_CONFIG", &settings) };
    let acceptor = |keytab: &str| Acceptor::new(&home.join(keytab), "kafka", &home.join("cache")).map(drop);
    let with_free = |count: usize| {
        let mut taken = Vec::from_iter(std::iter::from_fn(|| File::open(&home).ok()));
        taken.truncate(taken.len() - count);
        acceptor("keytab")
    };

    // Without krb5.conf, the keytab is the first file.
    assert!(with_free(0).expect_err("no keytab").is_shortage());
    assert!(!acceptor("absent").expect_err("no keytab").is_shortage());
    for (line, file) in [("include", "included/realm"), ("includedir", "included")] {
        fs::write(&settings, format!("{line} {}\n", home.join(file).display())).expect("written");
        for count in [0, 1] {
            let why = with_free(count).expect_err("no krb5.conf");
            assert!(why.is_shortage() && why.to_string().starts_with("krb5.conf"), "{line}, {count}: {why}");
        }
        assert_eq!(acceptor("keytab"), Ok(()));
        fs::write(&settings, format!("{line} {}\n", home.join("absent").display())).expect("written");
        assert!(!acceptor("keytab").expect_err("no krb5.conf").is_shortage());
    }
    fs::remove_dir_all(&home).expect("removed");
}
