//! The `chronik` executable. It uses the allocator of the published benchmarks.

use std::ffi::{c_int, c_long};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// `mi_option_arena_eager_commit` and `mi_option_allow_thp` of `mimalloc.h`.
const ARENA_EAGER_COMMIT: c_int = 4;
const ALLOW_THP: c_int = 43;
/// The allocator may split a huge page to return a part of it. The value 0 would also deny huge pages to direct writes.
const MAY_SPLIT_HUGE_PAGES: c_long = 1;

unsafe extern "C" {
    fn mi_option_set(option: c_int, value: c_long);
}

/// By default the allocator commits large areas at once, and a broker under load takes up to twice the memory. It also returns
/// only whole huge pages, which costs a further fifth. The options must be set before the first allocation. Flags for the C
/// compiler would do as well, but `cargo install --git` does not read them.
extern "C" fn keep_only_used_memory() {
    // SAFETY: the function only writes to the allocator's table of options. No other thread runs yet.
    unsafe {
        mi_option_set(ARENA_EAGER_COMMIT, 0);
        mi_option_set(ALLOW_THP, MAY_SPLIT_HUGE_PAGES);
    }
}

#[used]
#[cfg_attr(target_os = "linux", unsafe(link_section = ".init_array.00099"))]
#[cfg_attr(target_os = "macos", unsafe(link_section = "__DATA,__mod_init_func,mod_init_funcs"))]
static BEFORE_MAIN: extern "C" fn() = keep_only_used_memory;

fn main() -> std::process::ExitCode {
    // Only this program depends on the commit, so a new one compiles no library and no test program again.
    #[cfg(not(test))]
    if let Some(commit) = chronik_commit::commit!() {
        chronik_link::commit::set(commit);
    }
    chronik_api::cli::main()
}
