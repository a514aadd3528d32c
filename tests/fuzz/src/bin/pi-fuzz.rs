//! `pi-fuzz`: libFuzzer with the target that `PI_FUZZ_TARGET` names. Started by `cargo xtask fuzz`.
//!
//! All targets share one program, because each would link the whole product. libFuzzer owns `main`
//! and the command line, so the settings are environment variables. With `PI_FUZZ_EXPORT=DIR`, the
//! program only writes each target's seeds and words to `DIR/TARGET/`, and prints the names.

#![no_main]

use std::path::Path;
use std::sync::LazyLock;
use std::{env, process};

use pi_fuzz::target::Target;
use pi_fuzz::targets;

static TARGET: LazyLock<Target> = LazyLock::new(|| {
    let name = env::var("PI_FUZZ_TARGET").unwrap_or_default();
    targets::all().into_iter().find(|target| target.name == name).expect("PI_FUZZ_TARGET names a target")
});

libfuzzer_sys::fuzz_target!(init: export_if_asked(), |input: &[u8]| {
    _ = (TARGET.run)(input);
});

fn export_if_asked() {
    let Some(dir) = env::var_os("PI_FUZZ_EXPORT") else { return };
    for target in targets::all() {
        target.export(&Path::new(&dir).join(target.name)).expect("PI_FUZZ_EXPORT is writable");
        println!("{}", target.name);
    }
    process::exit(0);
}
