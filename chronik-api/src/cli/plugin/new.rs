//! `chronik plugin new`: creates a project with one of the example engines in C, or with the memory engine in Rust.
//!
//! Invariant: the project builds with `make`, the tools of its language and the library that its template names, and passes
//! all rules of `chronik plugin check`. So authors start with a working engine and change it step by step.

use crate::cli::cannot;
use chronik_admin::failure::Failure;
use clap::{Args, ValueEnum};
use std::fs::{self, DirBuilder};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

/// The name is used for a file, a crate and in messages.
const NAME_CHARS_MAX: usize = 64;

const HEADER: &str = include_str!("../../../../plugins/abi/include/chronik_plugin.h");
const PLAIN_C: &str = include_str!("../../../../plugins/examples/plain-c/plain.c");
/// The name in `plain.c`, which is replaced.
const PLAIN_C_NAME: &str = "{(const uint8_t *)\"plain-c\", 7}";
/// The files of the engine on SQLite. The broker only includes their text, so its build does not need SQLite.
const SQLITE_FILES: [(&str, &str); 9] = [
    ("engine.h", include_str!("../../../../plugins/examples/sqlite/engine.h")),
    ("engine.c", include_str!("../../../../plugins/examples/sqlite/engine.c")),
    ("files.c", include_str!("../../../../plugins/examples/sqlite/files.c")),
    ("index.c", include_str!("../../../../plugins/examples/sqlite/index.c")),
    ("jobs.c", include_str!("../../../../plugins/examples/sqlite/jobs.c")),
    ("log.c", include_str!("../../../../plugins/examples/sqlite/log.c")),
    ("open.c", include_str!("../../../../plugins/examples/sqlite/open.c")),
    ("store.h", include_str!("../../../../plugins/examples/sqlite/store.h")),
    ("store.c", include_str!("../../../../plugins/examples/sqlite/store.c")),
];
/// The name in `engine.c`, which is replaced.
const SQLITE_NAME: &str = "#define ENGINE_NAME \"sqlite\"";
/// The modules of the memory engine, each with its source.
const MEMORY_MODULES: [(&str, &str); 5] = [
    ("budget", include_str!("../../../../storage/memory/src/budget.rs")),
    ("engine", include_str!("../../../../storage/memory/src/engine.rs")),
    ("list", include_str!("../../../../storage/memory/src/list.rs")),
    ("log", include_str!("../../../../storage/memory/src/log.rs")),
    ("runs", include_str!("../../../../storage/memory/src/runs.rs")),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Language {
    /// Needs a compiler for C23 and make; the default template is `plain`
    C,
    /// Needs cargo and make; the default template is `memory`
    Rust,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Template {
    /// In C: an engine on files that survives power cuts, without segments
    Plain,
    /// In C: an engine on SQLite, with segments and compaction; needs SQLite and its header
    Sqlite,
    /// In Rust: an engine that keeps logs in memory, over the traits that the built-in engines implement
    Memory,
}

impl Template {
    fn choose(template: Option<Self>, language: Option<Language>) -> Result<Self, &'static str> {
        match (template, language) {
            (None, Some(Language::Rust)) => Ok(Self::Memory),
            (None, _) => Ok(Self::Plain),
            (Some(Self::Memory), Some(Language::C)) => Err("the template memory is in Rust: remove --lang c"),
            (Some(Self::Plain | Self::Sqlite), Some(Language::Rust)) => {
                Err("the templates plain and sqlite are in C: remove --lang rust")
            }
            (Some(template), _) => Ok(template),
        }
    }
}

#[derive(Args, Debug)]
pub(in crate::cli) struct NewArgs {
    /// Of the engine: letters, digits and hyphens
    name: String,
    /// The engine to begin with [default: that of --lang]
    #[arg(long, value_enum, ignore_case = true)]
    template: Option<Template>,
    /// What to write it in [default: that of --template, or c]
    #[arg(long, value_enum, ignore_case = true)]
    lang: Option<Language>,
    /// For a project in Rust: the directory plugins/sdk of chronik's source
    #[arg(long, value_name = "DIRECTORY")]
    sdk: Option<PathBuf>,
}

pub(super) fn run(args: &NewArgs) -> Result<(), Failure> {
    let name = &args.name;
    let fits = name.len() <= NAME_CHARS_MAX
        && name.starts_with(|c: char| c.is_ascii_lowercase())
        && name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-');
    if !fits {
        let what = "is no name for an engine: write small letters, digits and hyphens, a letter first";
        return Err(Failure::usage(format!("{name:?} {what}")));
    }
    let files = match Template::choose(args.template, args.lang).map_err(Failure::usage)? {
        Template::Plain => in_c(name),
        Template::Sqlite => on_sqlite(name),
        Template::Memory => in_rust(name, args.sdk.as_deref())?,
    };
    // The broker refuses plug-ins that other users can write, so the permissions do not depend on the umask.
    let make = |path: &Path| DirBuilder::new().mode(0o755).create(path).map_err(cannot("make", path));
    let root = Path::new(name);
    make(root)?;
    for (file, content) in &files {
        let path = root.join(file);
        if let Some(directory) = path.parent().filter(|directory| !directory.exists()) {
            make(directory)?;
        }
        fs::write(&path, content).map_err(cannot("write", &path))?;
    }
    let mut out = io::stdout().lock();
    writeln!(
        out,
        "{name}/ holds an engine that works. Next:\n\n  make -C {name}\n  chronik plugin check {name}/{name}.so"
    )?;
    Ok(())
}

fn readme(name: &str, about: &str) -> String {
    format!(
        "# {name}\n\nA storage engine for chronik, as a plug-in. {about}\n\n```sh\nmake\nchronik plugin check {name}.so\n\
         chronik --set storage.engine=plugin --set storage.plugin.path=$PWD/{name}.so\n```\n"
    )
}

fn in_c(name: &str) -> Vec<(String, String)> {
    let named = format!("{{(const uint8_t *)\"{name}\", {}}}", name.len());
    let makefile = format!(
        "# Builds the plug-in; nothing but a compiler for C23 and make is needed.\nCFLAGS ?= -O2 -g\n\
         {name}.so: {name}.c chronik_plugin.h\n\
         \t$(CC) -std=c23 -Wall -Wextra $(CFLAGS) -fPIC -shared -fvisibility=hidden -o $@ {name}.c -pthread\n\
         \t@# A broker loads nothing that others may change.\n\tchmod go-w $@ .\n"
    );
    let about = "One C file on files: begin with the comment at its head; the contract is `chronik_plugin.h`.\n\n\
                 The engine has no segments. So its topics cannot use `retention.bytes` and tiered storage, which need \
                 `CK_CAP_SEGMENTS`, or compaction, which also needs `CK_CAP_REPLACE`. The project of \
                 `chronik plugin new NAME --template sqlite` has both.";
    vec![
        (format!("{name}.c"), PLAIN_C.replace(PLAIN_C_NAME, &named)),
        ("chronik_plugin.h".to_owned(), HEADER.to_owned()),
        ("Makefile".to_owned(), makefile),
        ("README.md".to_owned(), readme(name, about)),
        (".gitignore".to_owned(), "*.so\n".to_owned()),
    ]
}

fn on_sqlite(name: &str) -> Vec<(String, String)> {
    let makefile = format!(
        "# Builds the plug-in. It needs a compiler for C23, make, and SQLite with its header.\nCFLAGS ?= -O2 -g\n\
         SOURCES = $(wildcard *.c)\n\
         {name}.so: $(SOURCES) $(wildcard *.h)\n\
         \t$(CC) -std=c23 -Wall -Wextra $(CFLAGS) -fPIC -shared -fvisibility=hidden -o $@ $(SOURCES) \
         $(LDFLAGS) -lsqlite3 -pthread\n\
         \t@# A broker loads nothing that others may change.\n\tchmod go-w $@ .\n"
    );
    let about = "In C, on SQLite: begin with the comment at the head of `engine.h`; the contract is `chronik_plugin.h`.\n\n\
                 The build needs SQLite's header: the package `libsqlite3-dev` on Debian and Ubuntu, or `sqlite-devel` on \
                 Fedora. Each broker needs SQLite's shared library.\n\n\
                 The engine has segments and can replace them. So its topics can use `retention.bytes`, tiered storage \
                 and compaction.";
    let named = format!("#define ENGINE_NAME \"{name}\"");
    let mut files = vec![
        ("chronik_plugin.h".to_owned(), HEADER.to_owned()),
        ("Makefile".to_owned(), makefile),
        ("README.md".to_owned(), readme(name, about)),
        (".gitignore".to_owned(), "*.so\n".to_owned()),
    ];
    files.extend(SQLITE_FILES.map(|(file, source)| (file.to_owned(), source.replace(SQLITE_NAME, &named))));
    files
}

fn in_rust(name: &str, sdk: Option<&Path>) -> Result<Vec<(String, String)>, Failure> {
    let missing = "say where chronik's source has its directory plugins/sdk, with --sdk: it is on no registry yet";
    let sdk = sdk.ok_or_else(|| Failure::usage(missing))?;
    let is_sdk = fs::read_to_string(sdk.join("Cargo.toml")).is_ok_and(|text| text.contains("chronik-plugin-sdk"));
    let sdk = fs::canonicalize(sdk).ok().filter(|_| is_sdk);
    let sdk = sdk.ok_or_else(|| Failure::usage(missing))?;
    // JSON's escapes are valid in TOML strings.
    let sdk = serde_json::Value::from(sdk.display().to_string());
    let manifest = format!(
        "[package]\nname = \"{name}\"\nversion = \"0.1.0\"\nedition = \"2024\"\n\n[lib]\nname = \"engine\"\n\
         crate-type = [\"cdylib\"]\n\n\
         [dependencies]\nasync-trait = \"0.1\"\nchronik-plugin-sdk = {{ path = {sdk} }}\n\n\
         # The SDK's way into the engine is short, if it may be optimised with it.\n[profile.release]\nlto = true\n\n\
         # A project of its own, wherever it lies.\n[workspace]\n"
    );
    let makefile = format!(
        "# Builds the plug-in. Never with panic = \"abort\": panics are caught and cost one log instead of the broker.\n\
         .PHONY: {name}.so\n{name}.so:\n\tcargo build --release --target-dir target\n\
         \tcp target/release/libengine.$(if $(filter Darwin,$(shell uname)),dylib,so) $@\n\
         \t@# A broker loads nothing that others may change.\n\tchmod go-w $@ .\n"
    );
    let modules = MEMORY_MODULES.map(|(module, _)| format!("mod {module};\n")).concat();
    let lib = format!(
        "//! A storage engine that keeps logs in memory, as a plug-in for chronik.\n\n\
         {modules}\n\
         use chronik_plugin_sdk::{{Author, export_engine}};\nuse engine::MemoryEngine;\nuse std::path::Path;\n\n\
         /// All logs together may hold so much.\nconst BYTES_MAX: u64 = 1 << 30;\n\n\
         struct Engine;\n\n\
         impl Author for Engine {{\n    const NAME: &'static str = \"{name}\";\n\
         \x20   const VERSION: &'static str = env!(\"CARGO_PKG_VERSION\");\n    const SEGMENTS: bool = true;\n\
         \x20   const REPLACES_SEGMENTS: bool = true;\n\
         \x20   type Engine = MemoryEngine;\n\n\
         \x20   /// The directory is the engine's own, and this one needs none.\n\
         \x20   fn start(_directory: &Path, _options: &str) -> Result<MemoryEngine, String> {{\n\
         \x20       Ok(MemoryEngine::new(BYTES_MAX))\n    }}\n}}\n\nexport_engine!(Engine);\n"
    );
    // Use the types that the SDK re-exports.
    let of_sdk = |source: &str| {
        source
            .replace("chronik_base::", "chronik_plugin_sdk::")
            .replace("use bytes::", "use chronik_plugin_sdk::bytes::")
    };
    let about = "In Rust, in memory: begin with `src/lib.rs`; the contract is what `wal::Wal` and `wal::WalEngine` say.\n\n\
         Its topics can use `retention.bytes` and tiered storage, which need `SEGMENTS`, and compaction, which also needs \
         `REPLACES_SEGMENTS`. They cannot use `chronik.durability=fsync`.";
    let mut files = vec![
        ("Cargo.toml".to_owned(), manifest),
        ("Makefile".to_owned(), makefile),
        ("README.md".to_owned(), readme(name, about)),
        (".gitignore".to_owned(), "*.so\n/target\n".to_owned()),
        ("src/lib.rs".to_owned(), lib),
    ];
    files.extend(MEMORY_MODULES.map(|(module, source)| (format!("src/{module}.rs"), of_sdk(source))));
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_occurs_once_in_the_example_and_is_replaced() {
        assert_eq!(PLAIN_C.matches(PLAIN_C_NAME).count(), 1);
        let files = in_c("my-engine");
        assert!(files.iter().any(|(file, content)| file == "my-engine.c" && content.contains("\"my-engine\", 9}")));
    }

    #[test]
    fn the_project_on_sqlite_has_all_sources_of_the_example_and_its_own_name() {
        let files = on_sqlite("my-engine");
        let example = Path::new(env!("CARGO_MANIFEST_DIR")).join("../plugins/examples/sqlite");
        for entry in fs::read_dir(example).expect("the example is there") {
            let path = entry.expect("listed").path();
            let is_source = path.extension().is_some_and(|extension| extension == "c" || extension == "h");
            assert!(!is_source || files.iter().any(|(file, _)| path.ends_with(file)), "{} is missing", path.display());
        }
        let count = |text: &str| files.iter().map(|(_, content)| content.matches(text).count()).sum::<usize>();
        assert_eq!(count("#define ENGINE_NAME \"my-engine\"\n"), 1);
        assert_eq!(count(SQLITE_NAME), 0);
    }

    #[test]
    fn the_language_chooses_a_template_and_must_not_contradict_one() {
        assert_eq!(Template::choose(None, None), Ok(Template::Plain));
        assert_eq!(Template::choose(None, Some(Language::C)), Ok(Template::Plain));
        assert_eq!(Template::choose(None, Some(Language::Rust)), Ok(Template::Memory));
        assert_eq!(Template::choose(Some(Template::Memory), None), Ok(Template::Memory));
        assert_eq!(Template::choose(Some(Template::Sqlite), Some(Language::C)), Ok(Template::Sqlite));
        assert!(Template::choose(Some(Template::Sqlite), Some(Language::Rust)).is_err());
        assert!(Template::choose(Some(Template::Memory), Some(Language::C)).is_err());
    }
}
