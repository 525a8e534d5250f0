//! Finds the folder in which the crate `lua-src` keeps the sources of Lua 5.1.
//!
//! That crate can only compile its sources, and does not report their location. A child process therefore
//! starts its build with this program as the C compiler. The "compiler" records the folder of the first file
//! that it is given, and fails, so nothing is compiled.

use std::path::{Path, PathBuf};
use std::process::{Command, exit};
use std::{env, fs};

/// The environment variable that marks the child processes. It names the file that receives the folder.
const RESULT_FILE: &str = "FLOTILLA_LUA_LOCATION_FILE";

/// Returns the folder of the sources. `out` receives temporary files.
pub(crate) fn sources(out: &Path) -> PathBuf {
    let program = env::current_exe().expect("the build script has a path");
    let target = env::var("TARGET").expect("Cargo sets TARGET");
    let result = out.join("location");
    fs::write(&result, "").expect("OUT_DIR is writable");
    let child = Command::new(&program)
        .env(RESULT_FILE, &result)
        .env(format!("CC_{target}"), &program)
        .env_remove("RUSTC_WRAPPER")
        .output()
        .expect("the build script can start itself");
    let folder = fs::read_to_string(&result).expect("OUT_DIR is readable");
    assert!(
        !folder.is_empty(),
        "cannot find the sources of lua-src: {child:?}"
    );
    folder.into()
}

/// Does the work of a child process. Returns `false` if Cargo has started this process.
pub(crate) fn run_as_child() -> bool {
    let Some(result) = env::var_os(RESULT_FILE) else {
        return false;
    };
    if env::args_os().len() == 1 {
        drop(lua_src::Build::new().try_build(lua_src::Lua51));
        return true;
    }
    for argument in env::args_os().map(PathBuf::from) {
        if let Some(folder) = argument.parent().filter(|folder| folder.join("lvm.c").is_file()) {
            let folder = folder.to_str().expect("Cargo's paths are UTF-8");
            fs::write(&result, folder).expect("OUT_DIR is writable");
        }
    }
    exit(1)
}
