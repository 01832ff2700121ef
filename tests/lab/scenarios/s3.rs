//! Backup repositories on Ceph's S3 gateway.

use gantry_lab::{Sandbox, Shell};

const CEPH_CONF: &str = "[global]
fsid = 00000000-0000-4000-8000-000000000001
mon host = v2:127.0.0.1:3300
public addr = 127.0.0.1
auth cluster required = none
auth service required = none
auth client required = none
ms mon client mode = crc
osd pool default size = 1
osd pool default pg num = 4
osd pool default pg autoscale mode = off
osd crush chooseleaf type = 0
osd objectstore = memstore
memstore device bytes = 2147483648
mon data avail crit = 1
run dir = /run/lab
crash dir = /run/lab
mon data = /run/lab/mon
osd data = /run/lab/osd
log file = /run/lab/$name.log
mon cluster log file = /run/lab/cluster.log
rgw frontends = beast endpoint=127.0.0.1:7480";

const START_CEPH: &str = "export CEPH_CONF=$PWD/ceph.conf; id=00000000-0000-4000-8000-000000000001
mkdir mon osd
monmaptool --create --fsid $id --addv a '[v2:127.0.0.1:3300]' map
ceph-mon -i a --mkfs --monmap map
ceph-mon -i a
ceph osd create $id 0
ceph-osd -i 0 --mkfs --osd-uuid $id
ceph-osd -i 0
timeout 120 radosgw-admin user create --uid u --display-name u --access-key user --secret sesame
radosgw -f --rgw-data $PWD &";

const SERVER: &str = "s3:http://127.0.0.1:7480";

/// Creates the bucket `locked`, or overwrites, unlocks and deletes whatever it can there.
const ATTACK: &str = r#"import boto3, botocore, sys
s3 = boto3.client("s3", endpoint_url="http://127.0.0.1:7480", region_name="us-east-1",
                  aws_access_key_id="user", aws_secret_access_key="sesame")
if sys.argv[1] == "create":
    s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    sys.exit()
refused = 0
for version in s3.list_object_versions(Bucket="locked")["Versions"]:
    name = dict(Bucket="locked", Key=version["Key"])
    exact = dict(name, VersionId=version["VersionId"], BypassGovernanceRetention=True)
    s3.put_object(Body=b"overwritten", **name)
    s3.delete_object(**name)
    for attempt in (lambda: s3.put_object_retention(Retention={}, **exact),
                    lambda: s3.delete_object(**exact)):
        try:
            attempt()
        except botocore.exceptions.ClientError:
            refused += 1
print(refused, "refused")
"#;

fn gateway_with_bucket() -> Sandbox {
    let lab = Sandbox::create();
    lab.require_packages("ceph-mon ceph-osd radosgw s3cmd python3-boto3");
    lab.write("ceph.conf", CEPH_CONF);
    lab.run(START_CEPH);
    let login = "--access_key user --secret_key sesame --no-ssl --host{,-bucket}=127.0.0.1:7480";
    lab.wait_for(&format!("s3cmd {login} mb s3://backups"), "created");
    lab
}

#[test]
#[ignore = "needs the lab"]
fn the_tests_of_repositories_pass() {
    let tests =
        Shell::host().run(". tests/lab/environment; test_program storage/backup/src/lib.rs");
    gateway_with_bucket().run_tests(&format!(
        "GANTRY_TEST_S3={SERVER}/backups/tests,user,sesame '{}' tests::",
        tests.text()
    ));
}

#[test]
#[ignore = "needs the lab"]
fn a_disk_is_backed_up_and_restored() {
    let lab = gateway_with_bucket();
    lab.init_cluster("--enabled-hypervisors fake");
    lab.run("echo user:sesame >right; echo user:other >wrong");
    let add = "gantry repository add --key-file key --s3-credentials";
    lab.assert_fails(&format!("{add} wrong main {SERVER}/backups/main"), "SignatureDoesNotMatch");
    lab.assert_fails(&format!("{add} right main {SERVER}/missing"), "NoSuchBucket");
    lab.run(&format!("{add} right main {SERVER}/backups/main"));
    lab.assert_fails(&format!("{add} right outer {SERVER}/backups"), "neither empty");

    lab.run("gantry instance add -t file -s 64M --no-nics --no-install web1");
    lab.run("dd if=/dev/urandom of=$(echo local/web1/*disk0) bs=1M seek=3 count=40 conv=notrunc");
    lab.run("gantry backup create web1").assert_matches(r"sent 40\.0 MiB");
    lab.run("gantry backup create web1").assert_matches(r"sent 0\.0 MiB");
    lab.run("gantry backup restore -t file --from web1 copy; cmp local/{web1,copy}/*disk0");
    lab.run("gantry backup forget -f --instance web1").assert_matches("removed 41 unused");
}

#[test]
#[ignore = "needs the lab"]
fn a_locked_copy_outlives_everything_that_the_credentials_can_do() {
    let lab = gateway_with_bucket();
    lab.write("attack.py", ATTACK);
    lab.run("python3 attack.py create");
    lab.init_cluster("--enabled-hypervisors fake");
    lab.run("echo user:sesame >login; gantry repository add --key-file key main $PWD/main");
    let add = "gantry repository add --key-file key --s3-credentials login";
    let lock = format!("{add} --copy-of main --lock-days 1 offsite");
    lab.assert_fails(&format!("{lock} {SERVER}/backups/unlocked"), "object lock");
    lab.run(&format!("{lock} {SERVER}/locked/site"));

    lab.run("gantry instance add -t file -s 16M --no-nics --no-install web1");
    lab.run("dd if=/dev/urandom of=$(echo local/web1/*disk0) bs=1M count=8 conv=notrunc");
    lab.run("gantry backup create -r main web1");
    lab.run("gantry backup copy offsite").assert_matches(r"Copied 1 backup\(s\), sent 8\.0 MiB");
    lab.run("gantry backup prune -f -r offsite");
    // A view names whole seconds.
    lab.run("at=$(($(date +%s) + 1)); until (($(date +%s) > at)); do :; done; echo $at >at");

    lab.run("python3 attack.py destroy; rm -r main").assert_matches("[1-9][0-9]* refused");
    lab.assert_fails("gantry backup catalog -r offsite", "repository");
    lab.run(&format!("{add} --as-of $(date -u -d @$(<at) +%FT%TZ) rescue {SERVER}/locked/site"));
    lab.run("gantry backup verify -r rescue");
    lab.run("gantry backup restore -r rescue -t file --from web1 copy");
    lab.run("cmp local/{web1,copy}/*disk0");
    lab.assert_fails("gantry backup create -r rescue web1", "read-only");
}
