//! One example of each error message for an invalid command line, collected in `refused.snap`.
//!
//! `values.rs` checks that every option reports invalid values in this format.

use crate::error_format::{error_message, without_headers};
use crate::harness::{Session, check_snapshot};

// covers: C200 C202 C203 C204 C205
const NAMES_AND_NUMBERS: &[&str] = &[
    "gnt-instance startup ''",
    "gnt-instance startup web/1",
    "gnt-instance startup -- -web1",
    "gnt-instance startup .web1",
    "gnt-node remove 'node 1'",
    "gnt-group rename default 'rack 1'",
    "gnt-cluster init --node-name n_/1 c1",
    "gnt-instance add -t diskless -n node1:node2:node3 web3",
    "gnt-instance add -t diskless -n node1:node1 web3",
    "gnt-instance add -t diskless -I ../ours web3",
    "gnt-job info x",
    "gnt-job info -1",
    "gnt-job list 7 x",
    "gnt-job autoarchive ''",
    "gnt-job autoarchive h",
    "gnt-job autoarchive 5x",
    "gnt-node add --valid 1.5d node3.example",
    "gnt-node add --valid 99999999999w node3.example",
    "gnt-node add --valid 0 node3.example",
    "gnt-debug delay 1s",
    "gnt-debug delay 99999999999999999999",
    "gnt-instance startup --priority urgent web1",
    "gnt-node power out node1.example",
    "gantry join --address n1:99999 TOKEN",
    "gantry daemon --listen here",
    "gantry install --prefix opt/gantry",
    "gnt-instance list --state-dir ''",
];

// covers: C60 C203 C204 C205 C219 C220
const DISKS: &[&str] = &[
    "gnt-instance add -t file -s 1Q web3",
    "gnt-instance add -t file -s 0 web3",
    "gnt-instance add -t file --disk 16:size=1G web3",
    "gnt-instance add -t file --disk 0 web3",
    "gnt-instance add -t file --disk 0:size web3",
    "gnt-instance add -t file --disk 0:sise=1G web3",
    "gnt-instance add -t file --disk 0:size=1G,size=2G web3",
    "gnt-instance add -t file --disk 0:size=1G,mode=rx web3",
    "gnt-instance add -t file --disk 0:size=1G,name= web3",
    "gnt-instance add -t file --disk 0:size=1G --disk 0:size=1G web3",
    "gnt-instance add -t file --disk 0:size=1G --disk 2:size=1G web3",
    "gnt-instance add -t file -s 1G --disk 0:size=1G web3",
    "gnt-instance add -t file web3",
    "gnt-instance add -t diskless -s 1G web3",
    "gnt-instance add -t btrfs -s 1G web3",
    "gnt-instance add -t file -s 1G --file-driver blktap web3",
];

// covers: C60 C202 C221 P11 P17
const INTERFACES: &[&str] = &[
    "gnt-instance add -t diskless --net 8 web3",
    "gnt-instance add -t diskless --net 0:mac=ab:00:00:00:00:01 web3",
    "gnt-instance add -t diskless --net 0:ip=300.0.0.1 web3",
    "gnt-instance add -t diskless --net 0:mode=ext web3",
    "gnt-instance add -t diskless --net 0:bridge=br0 web3",
    "gnt-instance add -t diskless --net 0 --net 0 web3",
    "gnt-instance add -t diskless --net 0 --no-nics web3",
    "gnt-cluster init -B minmem=1024,maxmem=512 c.example",
    "gnt-cluster init -N link= c.example",
    "gnt-cluster init -N link=a/b c.example",
    "gnt-cluster init -N vlan=9999 c.example",
    "gnt-cluster init -m ab:00:00 c.example",
];

// covers: C60 C201 C204 H8 H13 H30 H31 H32 H34 H49 H54 P18
const PARAMETERS: &[&str] = &[
    "gnt-instance add -t file -s 1G -B vcpus web3",
    "gnt-instance add -t file -s 1G -B vcpus=-1 web3",
    "gnt-instance add -t file -s 1G -B maxmem=lots web3",
    "gnt-instance add -t file -s 1G -B auto_balance=maybe web3",
    "gnt-instance add -t file -s 1G -B -vcpus web3",
    "gnt-instance add -t file -s 1G -B memori=1G web3",
    "gnt-instance add -t file -s 1G -H : web3",
    "gnt-instance add -t file -s 1G -H fake:acpi=true web3",
    "gnt-instance add -t file -s 1G -H kvm:colour=red web3",
    "gnt-instance add -t file -s 1G -H kvm:boot_order=tape web3",
    "gnt-instance add -t file -s 1G -H kvm:virtio_net_queues=9 web3",
    "gnt-instance add -t file -s 1G -H kvm:cpu_mask=0-x web3",
    "gnt-instance add -t file -s 1G -H kvm:kernel_path=vmlinuz web3",
    "gnt-instance add -t file -s 1G -H kvm:cdrom_image_path=file:///x web3",
    "gnt-instance add -t file -s 1G -H kvm:vnc_bind_address=a/b web3",
    "gnt-instance add -t file -s 1G -H 'kvm:keymap=a b' web3",
    "gnt-cluster init -H kvm:disk_aio=native c.example",
    "gnt-instance add -t file -s 1G -O os-image web3",
    "gnt-node add --node-parameters colour=red node3.example",
    "gnt-node add --node-parameters ssh_port=-1 node3.example",
    "gnt-node add --node-parameters exclusive_storage=yes node3.example",
    "gnt-node add --hypervisor-state kvm:colour=1 node3.example",
    "gnt-node add --hypervisor-state kvm:mem_node=lots node3.example",
    "gnt-node add --disk-state vg0:disk_total=1 node3.example",
    "gnt-node add --disk-state rbd/x:disk_total=1 node3.example",
    "gnt-node add -s 2001:db8::3 node3.example",
    "gnt-node add -g defalt node3.example",
    "gnt-node modify --auto-promote node2.example",
];

// covers: C6 C26 P4 P8 P63
const SETTINGS: &[&str] = &[
    "gnt-cluster init --enabled-disk-templates btrfs c.example",
    "gnt-cluster init --master-netdev 'a b' c.example",
    "gnt-cluster init --master-netmask 33 c.example",
    "gnt-cluster init --master-netmask 256 c.example",
    "gnt-cluster init --primary-ip-version 5 c.example",
    "gnt-cluster init --primary-ip-version 6 c.example",
    "gnt-cluster init --vg-name vg0 --no-lvm-storage c.example",
    "gnt-cluster init --gluster-storage-dir ../x c.example",
    "gnt-cluster init --uid-pool 5-3 c.example",
    "gnt-cluster init --default-iallocator-params -x c.example",
    "gnt-cluster init -D floppy:x=1 c.example",
    "gnt-cluster init -D file:stripes=1 c.example",
    "gnt-cluster init -D plain:stripes=two c.example",
    "gnt-cluster init --install-image install.img c.example",
    "gnt-cluster init --compression-tools /bin/gzip c.example",
    "gnt-cluster init --ipolicy-bounds-specs cpu-count=1 c.example",
    "gnt-cluster init --ipolicy-bounds-specs min:cpu-count=1 c.example",
    "gnt-cluster init --ipolicy-bounds-specs min:cpu-count=many/max:cpu-count=2 c.example",
    "gnt-cluster init --ipolicy-bounds-specs min:cpu-count=1,disk-count=0,disk-size=0,\
     memory-size=0,nic-count=0,spindle-use=0 c.example",
    "gnt-cluster init --ipolicy-std-specs colour=1 c.example",
    "gnt-cluster init --ipolicy-std-specs cpu-count=9 c.example",
    "gnt-cluster init --ipolicy-std-specs cpu-count c.example",
    "gnt-cluster init --ipolicy-disk-templates sharedfile c.example",
    "gnt-cluster init --ipolicy-vcpu-ratio -1 c.example",
    "gnt-cluster init --specs-cpu-count min=9 c.example",
    "gnt-cluster init --specs-cpu-count least=1 c.example",
    "gnt-cluster init --specs-mem-size min=128 --ipolicy-std-specs cpu-count=1 c.example",
    "gnt-cluster modify",
    "gnt-cluster modify -C 0",
    "gnt-cluster modify --max-running-jobs 0",
    "gnt-cluster modify --master-ip master.example",
];

// covers: C207 C209 C211 C213
const LISTS: &[&str] = &[
    "gnt-instance list --units x",
    "gnt-instance list 'name =='",
    "gnt-instance list 'name =~ m/web/x'",
    "gnt-instance list 'name =~ /(/'",
    "gnt-instance list -F web1 web2",
    "gnt-instance list 'colour == 5'",
    "gnt-instance list 'name == 5'",
    "gnt-node list -F name",
    "gnt-node list '1 in pinst_cnt'",
];

#[tokio::test(start_paused = true)]
async fn error_messages_match_snapshot() {
    let session = Session::new();
    let mut text = String::new();
    let groups = [NAMES_AND_NUMBERS, DISKS, INTERFACES, PARAMETERS, SETTINGS, LISTS];
    for line in groups.concat() {
        let output = session.run(line).await;
        error_message(&output).unwrap_or_else(|problem| panic!("{line}: {problem}: {output:?}"));
        text += &format!("$ {line}\n{}", without_headers(&output));
    }
    check_snapshot("refused", &text);
    assert!(session.cluster.submitted().is_empty(), "{:?}", session.cluster.submitted());
    assert!(session.machine.calls.lock().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_very_long_value_does_not_hide_the_error() {
    let long = "7".repeat(5000);
    for command in ["gnt-node add --valid", "gnt-node add", "gnt-instance startup", "gnt-job wait"]
    {
        let output = Session::new().run(&format!("{command} {long}")).await;
        let message =
            error_message(&output).unwrap_or_else(|problem| panic!("{command}: {problem}"));
        assert!(message.contains("7777"), "{command}: {message}");
    }
}

// covers: C209
#[tokio::test(start_paused = true)]
async fn an_unclosed_quote_in_options_from_the_environment_is_rejected() {
    let mut session = Session::new();
    session.env.insert("GNT_INSTANCE_LIST".into(), "-o 'name,colour".into());
    let output = session.run("gnt-instance list").await;
    let message = "error: GNT_INSTANCE_LIST cannot be read as options: a quote is not closed";
    assert_eq!(error_message(&output), Ok(message));
}
