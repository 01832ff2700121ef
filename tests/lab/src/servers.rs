//! Storage on the lab's machines. Ceph and Gluster run on the first.

use crate::machine::Machine;

/// For `osd class dir`, see `findings/ceph-osd-relative-class-dir.sh`.
const CEPH_CONF: &str = "[global]
fsid = 00000000-0000-4000-8000-000000000001
mon host = 192.0.2.1
auth cluster required = none
auth service required = none
auth client required = none
osd objectstore = memstore
osd class dir = /usr/lib/x86_64-linux-gnu/rados-classes
memstore device bytes = 1073741824
osd pool default size = 1
osd crush chooseleaf type = 0
mon allow pool size one = true
mon data avail crit = 1";

const START_CEPH: &str = r#"mkdir -p /run/ceph /var/lib/ceph/{mon/ceph-a,osd/ceph-0}
monmaptool --create --addv a '[v2:192.0.2.1:3300,v1:192.0.2.1:6789]' \
  --fsid 00000000-0000-4000-8000-000000000001 /tmp/map
ceph-mon -i a --mkfs --monmap /tmp/map
ceph-mon -i a --pid-file /run/ceph/mon.pid
id=$(cat /proc/sys/kernel/random/uuid)
printf '%s\n' "osd create $id 0" 'osd pool create rbd 4' | ceph
ceph-osd -i 0 --mkfs --osd-uuid $id
ceph-osd -i 0
rbd namespace create rbd/guests"#;

impl Machine {
    /// Creates the volume group `xenvg` on the first empty disk.
    pub fn create_volume_group(&self) {
        // Two first calls of LVM at once would both create /dev/mapper/control, and one would fail.
        self.run("dmsetup version; vgcreate -q xenvg /dev/vdb");
    }

    /// Creates the ZFS pool `tank`, which mirrors the two empty disks.
    pub fn create_zfs_pool(&self) {
        self.run("modprobe zfs; zpool create -f tank mirror /dev/vdb /dev/vdc");
    }

    /// Makes that pool usable after a boot.
    pub fn import_zfs_pool(&self) {
        self.run("modprobe zfs; zpool import -f tank");
    }

    /// Makes this machine a client of Ceph, Gluster and the provider `loop`.
    pub fn set_up_shared_storage(&self) {
        self.write("/etc/ceph/ceph.conf", CEPH_CONF);
        self.run("modprobe -a loop fuse; mkdir /srv/volumes");
    }

    /// Starts Ceph in memory, with the pool `rbd` and its namespace `guests`.
    pub fn start_ceph(&self) {
        self.run(START_CEPH);
    }

    /// Exports `/srv/nfs` with the default lease time and a short grace period.
    pub fn start_nfs(&self) {
        self.run(
            "mkdir -p /srv/nfs /run/rpcbind; modprobe nfsd; mount -t nfsd nfsd /proc/fs/nfsd; \
             rpcbind",
        );
        // ZFS drops exports that are not in this file when a pool is created.
        let export = "/srv/nfs 192.0.2.0/24(rw,no_root_squash,no_subtree_check,fsid=0)";
        self.write("/etc/exports", export);
        self.run("exportfs -r");
        self.run("rpc.mountd; rpc.nfsd --grace-time 10 4");
    }

    /// Mounts the export of `start_nfs` on `directory`. `options` must name the NFS version.
    pub fn mount_nfs(&self, directory: &str, options: &str) {
        let export = if options.contains("vers=3") { "/srv/nfs" } else { "/" };
        self.run(&format!(
            "mkdir -p {directory}; mount -t nfs -o {options} lab1:{export} {directory}"
        ));
    }

    /// Starts Gluster with the volume `gv0`, whose brick is `/srv/brick`.
    pub fn start_gluster(&self) {
        self.run("glusterd");
        self.wait_for("gluster pool list", "Connected");
        self.run("gluster --mode=script volume create gv0 lab1:/srv/brick force");
        self.run("gluster volume start gv0");
    }
}
