//! The modules of `main.rs` that have quick tests, so that `cargo xtask test` compiles no others.
//! Every test of these modules is quick, unless it has `#[ignore = "slow"]`.

mod manual {
    mod reader;
    mod readme;
}

mod pulls {
    mod kubelet;
    mod pods;
}

mod secrets {
    mod limits;
    mod program;
    mod usage;
}

mod servers {
    mod allocator;
}
