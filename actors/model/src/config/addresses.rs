//! IP addresses, subnets, ranges and sets of addresses.
//!
//! A set holds ranges, not single addresses, so an IPv6 subnet is as cheap as a small IPv4 one.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::text::as_text;

/// Text that cannot be parsed as an address, a subnet or a range.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not {expected}")]
pub struct AddressError {
    text: String,
    expected: String,
}

impl AddressError {
    pub(crate) fn new(text: &str, expected: impl Into<String>) -> Self {
        Self { text: text.chars().take(100).collect(), expected: expected.into() }
    }
}

/// An IP address that is encoded as text, so that it can be the key of a map.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Address(pub IpAddr);

impl FromStr for Address {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        text.parse().map(Self).map_err(|_| AddressError::new(text, "an IP address"))
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Address {
    fn to_u128(self) -> u128 {
        match self.0 {
            IpAddr::V4(ip) => ip.to_bits().into(),
            IpAddr::V6(ip) => ip.to_bits(),
        }
    }

    /// The address `distance` after this one, if its family has one.
    #[must_use]
    pub fn offset(self, distance: i32) -> Option<Self> {
        Some(Self(match self.0 {
            IpAddr::V4(ip) => Ipv4Addr::from(ip.to_bits().checked_add_signed(distance)?).into(),
            IpAddr::V6(ip) => {
                Ipv6Addr::from(ip.to_bits().checked_add_signed(distance.into())?).into()
            }
        }))
    }
}

/// A subnet in CIDR notation, without host bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Subnet(IpNet);

impl FromStr for Subnet {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        let refuse = |expected: String| Err(AddressError::new(text, expected));
        match text.parse::<IpNet>() {
            Ok(net) if net == net.trunc() => Ok(Self(net)),
            Ok(net) => refuse(format!("the start of a subnet; did you mean {}?", net.trunc())),
            Err(_) => refuse("a subnet such as 192.0.2.0/24 or 2001:db8::/64".into()),
        }
    }
}

impl fmt::Display for Subnet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Subnet {
    /// The subnet with this prefix length that contains `address`; `None` if that is too long.
    #[must_use]
    pub fn containing(address: IpAddr, prefix_len: u8) -> Option<Self> {
        IpNet::new(address, prefix_len).ok().map(|net| Self(net.trunc()))
    }

    /// Whether the two subnets have an address in common.
    #[must_use]
    pub fn overlaps(self, other: Self) -> bool {
        self.0.contains(&other.0) || other.0.contains(&self.0)
    }

    /// The prefix length as a mask, such as 255.255.255.0.
    #[must_use]
    pub fn netmask(self) -> IpAddr {
        self.0.netmask()
    }

    /// All addresses of the subnet, including the network and broadcast addresses.
    #[must_use]
    pub fn range(self) -> AddressRange {
        AddressRange { first: Address(self.0.network()), last: Address(self.0.broadcast()) }
    }

    /// The prefix length in bits.
    #[must_use]
    pub fn prefix_len(self) -> u8 {
        self.0.prefix_len()
    }

    /// Whether this is an IPv4 subnet.
    #[must_use]
    pub fn is_ipv4(self) -> bool {
        matches!(self.0, IpNet::V4(_))
    }
}

/// Consecutive addresses of one family, written as `FIRST-LAST` or as a single address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AddressRange {
    first: Address,
    last: Address,
}

impl From<Address> for AddressRange {
    fn from(address: Address) -> Self {
        Self { first: address, last: address }
    }
}

impl FromStr for AddressRange {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        let ends = first.parse().ok().zip(last.parse().ok());
        ends.and_then(|(first, last)| Self::new(first, last)).ok_or_else(|| {
            let expected = "an IP address, or an ascending range such as 192.0.2.10-192.0.2.20";
            AddressError::new(text, expected)
        })
    }
}

impl fmt::Display for AddressRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.first == self.last {
            self.first.fmt(f)
        } else {
            write!(f, "{}-{}", self.first, self.last)
        }
    }
}

impl AddressRange {
    /// The range between two addresses; `None` unless they ascend and have the same family.
    #[must_use]
    pub fn new(first: Address, last: Address) -> Option<Self> {
        (first <= last && first.0.is_ipv4() == last.0.is_ipv4()).then_some(Self { first, last })
    }

    /// The lowest address.
    #[must_use]
    pub fn first(self) -> Address {
        self.first
    }

    /// The highest address.
    #[must_use]
    pub fn last(self) -> Address {
        self.last
    }

    /// Whether all of `other` is inside this range.
    #[must_use]
    pub fn covers(self, other: impl Into<Self>) -> bool {
        let other = other.into();
        self.first <= other.first && other.last <= self.last
    }

    /// The number of addresses, capped at `u64::MAX`.
    #[must_use]
    pub fn size(self) -> u64 {
        let distance = self.last.to_u128() - self.first.to_u128();
        u64::try_from(distance).unwrap_or(u64::MAX).saturating_add(1)
    }

    /// The addresses in ascending order.
    pub fn addresses(self) -> impl Iterator<Item = Address> {
        let next = move |current: &Address| current.offset(1).filter(|next| *next <= self.last);
        std::iter::successors(Some(self.first), next)
    }
}

/// A set of addresses: sorted ranges that neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(transparent)]
pub struct AddressSet(Vec<AddressRange>);

impl AddressSet {
    /// The ranges in ascending order. IPv4 comes before IPv6.
    #[must_use]
    pub fn ranges(&self) -> &[AddressRange] {
        &self.0
    }

    #[must_use]
    pub fn contains(&self, address: Address) -> bool {
        let index = self.0.partition_point(|range| range.last < address);
        self.0.get(index).is_some_and(|range| range.covers(address))
    }

    /// The number of addresses, capped at `u64::MAX`.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.0.iter().fold(0, |sum, range| sum.saturating_add(range.size()))
    }

    /// The addresses in ascending order.
    pub fn addresses(&self) -> impl Iterator<Item = Address> {
        self.0.iter().flat_map(|range| range.addresses())
    }

    /// Adds a range, and merges it with overlapping and adjacent ones.
    pub fn insert(&mut self, range: impl Into<AddressRange>) {
        let mut range = range.into();
        let before = range.first.offset(-1);
        let after = range.last.offset(1);
        let start = self.0.partition_point(|old| old.last < before.unwrap_or(range.first));
        let end = self.0.partition_point(|old| old.first <= after.unwrap_or(range.last));
        for old in self.0.drain(start..end) {
            range =
                AddressRange { first: range.first.min(old.first), last: range.last.max(old.last) };
        }
        self.0.insert(start, range);
    }

    /// Removes a range. Addresses that are not in the set are ignored.
    pub fn remove(&mut self, range: AddressRange) {
        let start = self.0.partition_point(|old| old.last < range.first);
        let end = self.0.partition_point(|old| old.first <= range.last);
        let overlapping = &self.0[start..end];
        let below = overlapping
            .first()
            .filter(|old| old.first < range.first)
            .and_then(|old| Some(AddressRange { first: old.first, last: range.first.offset(-1)? }));
        let above = overlapping
            .last()
            .filter(|old| old.last > range.last)
            .and_then(|old| Some(AddressRange { first: range.last.offset(1)?, last: old.last }));
        self.0.splice(start..end, below.into_iter().chain(above));
    }
}

impl<R: Into<AddressRange>> Extend<R> for AddressSet {
    fn extend<I: IntoIterator<Item = R>>(&mut self, ranges: I) {
        for range in ranges {
            self.insert(range);
        }
    }
}

as_text!(Address, Subnet, AddressRange);

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_subnet_with_host_bits_is_rejected_with_a_suggestion() {
        let error = "192.0.2.7/24".parse::<Subnet>().expect_err("host bits").to_string();
        assert!(error.ends_with("did you mean 192.0.2.0/24?"), "{error}");
    }

    #[test]
    fn a_range_ascends_within_one_family() {
        for bad in ["", "-", "192.0.2.9-192.0.2.8", "192.0.2.1-2001:db8::1", "192.0.2.1-9"] {
            assert!(bad.parse::<AddressRange>().is_err(), "{bad}");
        }
    }

    #[test]
    fn the_size_of_an_ipv6_subnet_is_capped() {
        let size = |text: &str| text.parse::<Subnet>().expect("a subnet").range().size();
        assert_eq!([size("10.0.0.0/24"), size("::/120"), size("::/0")], [256, 256, u64::MAX]);
    }

    /// Generates ranges near the ends of both families, where they must not merge or overflow.
    fn range() -> impl Strategy<Value = AddressRange> {
        (0..4_u8, 0..12_u8, 0..12_u8).prop_map(|(corner, a, b)| {
            let at = |n: u8| {
                Address(match corner {
                    0 => Ipv4Addr::from(u32::from(n)).into(),
                    1 => Ipv4Addr::from(u32::MAX - 11 + u32::from(n)).into(),
                    2 => Ipv6Addr::from(u128::from(n)).into(),
                    _ => Ipv6Addr::from(u128::MAX - 11 + u128::from(n)).into(),
                })
            };
            AddressRange { first: at(a.min(b)), last: at(a.max(b)) }
        })
    }

    proptest! {
        #[test]
        fn a_set_of_ranges_behaves_like_a_set_of_addresses(
            changes in prop::collection::vec((any::<bool>(), range()), 0..20),
        ) {
            let mut set = AddressSet::default();
            let mut expected = BTreeSet::new();
            for (inserts, range) in changes {
                if inserts {
                    set.insert(range);
                    expected.extend(range.addresses());
                } else {
                    set.remove(range);
                    expected.retain(|address| !range.covers(*address));
                }
                prop_assert!(set.addresses().eq(expected.iter().copied()));
                prop_assert!(range.addresses().all(|address| set.contains(address) == inserts));
                let are_adjacent =
                    |pair: &[AddressRange]| pair[0].last.offset(1) == Some(pair[1].first);
                prop_assert!(!set.ranges().windows(2).any(are_adjacent));
            }
        }
    }
}
