//! Tests that run the executable. They are one program, because each test program takes seconds to build.

#[path = "../executable/mod.rs"]
mod executable;

mod amplified;
mod command_line;
mod config_check;
mod descriptors;
mod hostile;
mod packaging;
mod secure_commands;
mod shadows;
mod signals;
