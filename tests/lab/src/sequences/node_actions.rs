//! The steps that take a node away and bring it back.

use super::run::{Problem, Run};

impl Run<'_> {
    /// The names of the instances whose primary node is `node`.
    fn list_instances_on(&self, node: &str) -> Result<Vec<String>, Problem> {
        let list = format!("gantry instance list --no-headers -o name -F 'pnode == \"{node}\"'");
        Ok(self.query(1, &list)?.split_whitespace().map(str::to_owned).collect())
    }

    /// Every node can be emptied, because no guest of the model is tied to one.
    pub(super) fn maintain(&mut self, node: usize) -> Result<(), Problem> {
        let node = self.site.node_name(node);
        let before = self.list_instances_on(&node)?;
        self.gantry(&format!("node maintain -f {node}"))?;
        let left = self.list_instances_on(&node)?;
        if !left.is_empty() {
            return Err(format!("{left:?} are still on {node}"));
        }
        self.gantry(&format!("node maintain -f --revert {node}"))?;
        let after = self.list_instances_on(&node)?;
        if after == before {
            Ok(())
        } else {
            Err(format!("{after:?} have returned, not {before:?}"))
        }
    }

    /// The recovery must move exactly those instances whose disks another node has.
    pub(super) fn lose_node(&mut self, number: usize) -> Result<(), Problem> {
        let node = self.site.node_name(number);
        let mut stranded = self.list_instances_on(&node)?;
        stranded.retain(|name| self.model.instances[name].has_local_disks());
        self.record(format!("# {node} loses its power"));
        self.site.power_off(number);
        self.gantry(&format!("node modify -f --offline yes {node}"))?;
        // The command fails if it has to leave instances behind.
        self.gantry(&format!("node evacuate -f --primary-only {node} || true"))?;
        let left = self.list_instances_on(&node)?;
        if left != stranded {
            return Err(format!("{left:?} are still on {node}, instead of {stranded:?}"));
        }

        self.record(format!("# {node} returns"));
        self.site.power_on(number);
        self.gantry(&format!("node modify -f --offline no {node}"))?;
        for (name, instance) in self.model.instances.clone() {
            if instance.template == "drbd" {
                self.gantry(&format!("instance activate-disks --wait-for-sync {name}"))?;
            }
            if instance.is_running && stranded.contains(&name) {
                self.gantry(&format!("instance startup {name}"))?;
            }
        }
        Ok(())
    }
}
