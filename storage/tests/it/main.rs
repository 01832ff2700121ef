//! Integration tests of the storage backends. Those in `lab` only run in a lab machine.

mod ext;
mod fake;
mod fake_mirrored;
mod file;
mod images;
mod lab;
mod replay;
mod san;
