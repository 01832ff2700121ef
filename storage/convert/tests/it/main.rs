//! Runs the converter through its command line, with the real `qemu-img` and `gzip`.
#![cfg(test)]

mod export;
mod fixture;
mod hardware;
mod hostile;
mod import;
mod libvirt;
