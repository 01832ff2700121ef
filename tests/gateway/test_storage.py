"""Tests of uploads, images, backups and the list of storage."""

import hashlib
import random
import shutil

from fixture import MIB, ClusterTestCase, disk_content, wait_until

# Larger than any JSON body, and than the pieces in which the gateway forwards it.
FILE = disk_content("large") + random.Random(0).randbytes(6 * MIB - 512)
CHECKSUM = hashlib.sha256(FILE).hexdigest()
BINARY = {"Content-Type": "application/octet-stream"}


class Images(ClusterTestCase):
    def stored_files(self):
        return set(self.nodes.glob("node1/image-store/*"))

    def test_an_upload_reaches_the_disk_of_a_guest(self):
        chunks = (FILE[start:start + 99_999] for start in range(0, len(FILE), 99_999))
        for name, body in [("whole", FILE), ("chunked", chunks)]:
            with self.subTest(name):
                self.api.run_job(f"PUT /3/images/{name}?checksum={CHECKSUM}", body, headers=BINARY)
                self.api.create_with_disk(name, os=f"image:{name}", disks=[{"size_mib": 6}])
                self.assertEqual(hashlib.sha256(self.disk_file(name).read_bytes()).hexdigest(), CHECKSUM)

    def test_a_wrong_checksum_leaves_nothing(self):
        before = self.stored_files()
        job = self.api.call(f"PUT /3/images/wrong?checksum={'0' * 64}", FILE, headers=BINARY).json["job"]
        self.assertIn(CHECKSUM, self.api.wait_for_job(job)["ops"][0]["error"]["detail"])
        self.assertNotIn("wrong", self.api.column("/3/images"))
        self.assertEqual(self.stored_files(), before)

    def test_an_interrupted_upload_leaves_nothing(self):
        before = self.stored_files()

        def first_half():
            yield FILE
            wait_until("the node has a part of it", lambda: self.stored_files() - before)
            raise InterruptedError

        for length in [{}, {"Content-Length": 2 * len(FILE)}]:
            with self.assertRaises(InterruptedError):
                self.api.call("PUT /3/images/half", first_half(), headers=BINARY | length)
            wait_until("the part is removed", lambda: self.stored_files() == before, 30)
            self.assertNotIn("half", self.api.column("/3/images"))

    def test_an_upload_that_cannot_succeed_is_refused_before_its_body(self):
        self.api.add_image("taken")
        for path, status in [("taken", 409), ("free?checksum=12", 400), ("a%2Fb", 400)]:
            self.assert_refused(f"PUT /3/images/{path}", b"", status, headers=BINARY | {"Content-Length": MIB})

    def test_an_image_can_be_installed_until_it_is_removed(self):
        before = self.stored_files()
        self.api.add_image("brief")
        self.assertIn("image:brief", self.api.items("/3/os"))
        self.api.run_job("DELETE /3/images/brief")
        self.assertNotIn("image:brief", self.api.items("/3/os"))
        self.assertEqual(self.stored_files(), before)

    def test_a_template_has_the_content_of_its_instance(self):
        self.api.create_with_disk("model", start=False)
        self.write_disk("model", "golden")
        self.api.run_job("POST /3/instances/model/template", {"name": "golden"})
        self.api.create_with_disk("copy", os="image:golden")
        self.assertEqual(self.read_disk("copy"), "golden")

    def test_each_node_reports_the_size_of_its_storage(self):
        sizes = {unit["node"]: unit["size_mib"] for unit in self.api.items("/3/storage") if unit["kind"] == "file"}
        self.assertEqual(sizes, dict.fromkeys(self.api.column("/3/nodes"), shutil.disk_usage(self.work).total // MIB))


class Backups(ClusterTestCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.add_repository("vault")
        cls.api.add_network("lan", "192.0.2.0/24")

    def back_up(self, name, **extra):
        """Creates an instance with two backups, and returns their IDs, oldest first."""
        self.api.create_with_disk(name, start=False, **extra)
        for word in ["first", "second"]:
            self.write_disk(name, word)
            self.api.run_job(f"POST /3/instances/{name}/backups")
        return self.api.column(f"/3/instances/{name}/backups", "id")[::-1]

    def test_a_restore_brings_the_chosen_content_back(self):
        first, _ = self.back_up("restored")
        self.api.run_job("POST /3/instances/restored/restore", {"backup": first})
        self.assertEqual(self.read_disk("restored"), "first")

    def test_a_removed_instance_is_restored_with_its_address(self):
        first, _ = self.back_up("lost", interfaces=[{"network": "lan", "ip": "192.0.2.99"}])
        self.api.run_job("DELETE /3/instances/lost?purge=true")
        self.api.run_job(f"POST /3/repositories/vault/backups/{first}/restore", {"instance": "lost", "name": "lost"})
        self.assertEqual(self.read_disk("lost"), "first")
        self.assert_fields(self.api.get("/3/instances/lost"), status="stopped", memory_mib=32, addresses=["192.0.2.99"])

    def test_a_copy_beside_the_original_gets_new_addresses_in_the_same_networks(self):
        first, _ = self.back_up("twin", interfaces=[{"network": "lan"}] * 2)
        self.api.run_job(f"POST /3/repositories/vault/backups/{first}/restore", {"instance": "twin", "name": "copy", "new_addresses": True})
        interfaces = self.api.items("/3/instances/twin/interfaces") + self.api.items("/3/instances/copy/interfaces")
        distinct = {field: len({interface[field] for interface in interfaces}) for field in ["mac", "ip", "network"]}
        self.assertEqual(distinct, {"mac": 4, "ip": 4, "network": 1}, interfaces)

    def test_one_backup_is_removed(self):
        first, second = self.back_up("thinned")
        self.api.run_job(f"DELETE /3/repositories/vault/backups/{second}")
        self.assertEqual(self.api.column("/3/repositories/vault/backups?instance=thinned", "id"), [first])

    def test_pruning_follows_the_retention(self):
        _, second = self.back_up("pruned")
        everything = {"last": 0, "daily": 0, "weekly": 0, "monthly": 0}
        self.addCleanup(self.api.run_job, "PATCH /3/repositories/vault", {"keep": everything})
        self.api.run_job("PATCH /3/repositories/vault", {"keep": everything | {"last": 1}})
        self.api.run_job("POST /3/repositories/vault/prune")
        self.assertEqual(self.api.column("/3/instances/pruned/backups", "id"), [second])

    def test_a_verification_is_recorded(self):
        self.back_up("verified")
        self.api.run_job("POST /3/repositories/vault/verify")
        [repository] = self.api.items("/3/repositories")
        self.assertEqual((bool(repository["last_verified"]), repository["damaged_backups"]), (True, 0))


class Copies(ClusterTestCase):
    def test_a_copy_gets_the_backups_of_its_source(self):
        for name in ["vault", "offsite"]:
            self.add_repository(name)
        self.api.run_job("PATCH /3/repositories/offsite", {"copy_of": "vault"})
        self.api.create_with_disk("copied", start=False)
        self.api.run_job("POST /3/instances/copied/backups")
        self.api.run_job("POST /3/repositories/offsite/copy")
        original, copy = (self.api.column(f"/3/repositories/{name}/backups", "id") for name in ["vault", "offsite"])
        self.assertEqual((len(original), copy), (1, original))
