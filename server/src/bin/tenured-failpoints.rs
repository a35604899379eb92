//! A `tenured` that storage tests can stop at named points of its code. It is a program of its own, so that building it
//! never replaces the one that everything else runs.

#[path = "tenured/main.rs"]
mod tenured;

fn main() -> std::process::ExitCode {
    tenured::main()
}
