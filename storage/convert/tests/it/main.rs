//! Runs conversions and imports with the real `qemu-img` and `gzip`.
#![cfg(test)]

mod backup;
mod export;
mod fixture;
mod hardware;
mod hostile;
mod import;
mod libvirt;
mod proxmox;
mod proxmox_host;
mod vmware;
