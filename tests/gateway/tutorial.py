"""Adapts the files of docs/as-code.md to a cluster of fake guests, and says what they must lead to."""

import re

from fixture import ClusterTestCase, code_blocks, disk_content


class TutorialTestCase(ClusterTestCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.image = cls.work / "images/base.img"
        cls.image.parent.mkdir()
        cls.image.write_bytes(disk_content("debian"))
        for node in cls.nodes.glob("node*/"):
            (node / "image-paths").write_text(f"{cls.image.parent}\n")
        cls.api.run_job("PATCH /3/cluster", {"disk_templates": ["sharedfile", "file", "diskless"]})

    def read_tutorial(self, language):
        """Only the source of the image and the sizes are replaced."""
        text = code_blocks("as-code.md", language)[0]
        text = re.sub(r"https://\S+qcow2", str(self.image), re.sub(r".*checksums.*\n", "", text))
        return re.sub(r"(_mib\W+)(\d+)", lambda size: f"{size[1]}{int(size[2]) // 64}", text)

    def assert_site_exists(self):
        site = {item["name"]: self.api.get(f"/3/instances/{item['name']}") for item in self.api.items("/3/instances?project=shop")}
        self.assertEqual({name: (one["status"], one["vcpus"], one["addresses"][0][:8]) for name, one in site.items()},
                         {name: ("running", vcpus, "10.50.0.") for name, vcpus in [("web1", 1), ("web2", 1), ("db1", 2)]})
        self.assertEqual(self.read_disk("db1"), "debian")
        self.assertEqual(self.api.get("/3/networks/shop")["rule_sets"], ["web"])
        self.assertEqual(self.api.get("/3/projects/shop")["quota"]["instances"], 5)
