//! Keeps the layers that `src/lib.rs` lists.

#[test]
fn modules_import_only_from_lower_layers() {
    chronik_kit::layers::check(env!("CARGO_MANIFEST_DIR"));
}
