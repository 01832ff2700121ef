//! The sequence of incidents, and the notifications that they must cause.

use std::collections::BTreeSet;

use gantry_lab::{Shell, number_from_env, poll};

pub(super) const FIND_GUEST: &str = "pgrep -f '^[^ ]*qemu.* -name web1'";

/// A web server for socat. It records each request durably, in the file `messages` beside itself.
pub(super) const RECEIVER: &str = r#"#!/bin/bash
while read -r name value && [ -n "$value" ]; do
  case $name in webhook-id:) id=${value%?} ;; content-length:) length=${value%?} ;; esac
done
read -r -N "$length" body
echo "$id $body" >>"${0%/*}/messages"
sync "${0%/*}/messages"
printf 'HTTP/1.1 204 No Content\r\n\r\n'"#;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Incident {
    PowerCut,
    FrozenDaemon,
    Partition,
    Reboot,
}

const INCIDENTS: [Incident; 4] =
    [Incident::FrozenDaemon, Incident::Partition, Incident::Reboot, Incident::PowerCut];

#[derive(Clone, Copy, Debug)]
pub(super) struct Round {
    /// From 1.
    pub(super) number: usize,
    pub(super) incident: Incident,
    pub(super) strikes_master: bool,
}

/// Within twelve rounds, each incident strikes both the master and another node.
pub(super) fn rounds(default_count: u64) -> impl Iterator<Item = Round> {
    let numbers = 1..=number_from_env("ROUNDS", default_count) as usize;
    numbers
        .zip(INCIDENTS.into_iter().cycle())
        .map(|(number, incident)| Round { number, incident, strikes_master: number % 3 == 2 })
        .inspect(|round| println!("=== {round:?}"))
}

impl Round {
    /// Checks that each round so far has caused one message and one all-clear.
    pub(super) fn assert_notified(self, read_messages: impl Fn() -> BTreeSet<String>) {
        let messages = poll(read_messages, |messages| count_clears(messages) >= self.number);
        let n_clears = count_clears(&messages);
        assert_eq!([messages.len() - n_clears, n_clears], [self.number; 2], "{messages:#?}");
    }
}

fn count_clears(messages: &BTreeSet<String>) -> usize {
    messages.iter().filter(|text| text.contains("incident.resolved")).count()
}

pub(super) fn add_receiver(node: &Shell, address: &str) {
    node.run(&format!(
        "echo http://{address}:8099/ >/tmp/url; head -c 32 /dev/urandom | base64 >/tmp/key
         gantry notification add --kind webhook --url-file /tmp/url \
           --signing-key-file /tmp/key pager"
    ));
}

/// `node` is `lab1` for the index 0.
pub(super) fn make_master(node: &Shell, index: usize) {
    let is_master = format!("gantry cluster getmaster | grep -x lab{}.example", index + 1);
    node.wait_for(&format!("{is_master} || gantry cluster master-failover; {is_master}"), "");
}
