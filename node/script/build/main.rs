//! Compiles Lua 5.1.5 from the sources in the crate `lua-src`, with the changes that bound a script's time.
//!
//! `locate.rs` finds the sources, `edits.rs` lists the changes, and `embedded.c` has the code that they call.

mod edits;
mod locate;

use std::path::{Path, PathBuf};
use std::{env, fs};

fn main() {
    if locate::run_as_child() {
        return;
    }
    println!("cargo::rerun-if-changed=build");
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("Cargo sets OUT_DIR"));
    let edited = out.join("lua");
    copy_with_edits(&locate::sources(&out), &edited);
    let mut build = cc::Build::new();
    // The development profile does not optimize this crate, but the tests need a usable interpreter.
    if env::var("OPT_LEVEL").as_deref() == Ok("0") {
        build.opt_level(1);
    }
    build
        .file("build/embedded.c")
        .include(&edited)
        .warnings(false)
        // `mlua` uses the library but follows it on the linker's command line, so all of it must be kept.
        .link_lib_modifier("+whole-archive")
        .compile("flotilla_lua");
}

/// Copies the files of `from` to `to`, and applies all edits.
fn copy_with_edits(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("OUT_DIR is writable");
    for entry in fs::read_dir(from).expect("the sources of Lua are readable") {
        let name = entry.expect("the sources of Lua are readable").file_name();
        let mut text = fs::read_to_string(from.join(&name)).expect("the sources of Lua are text");
        for edit in edits::EDITS.iter().filter(|edit| name == edit.file) {
            let file = edit.file;
            let old = edit.old;
            assert!(
                text.contains(old),
                "{file} of lua-src lacks `{old}`: adapt build/edits.rs to this version"
            );
            text = text.replace(old, &edit.new.replace('@', old));
        }
        fs::write(to.join(name), text).expect("OUT_DIR is writable");
    }
}
