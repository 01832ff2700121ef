//! The hypervisors, and the parameters of each.
//!
//! To add one, declare its parameters with `parameter_set!`, implement [`HypervisorParams`] for
//! rules that involve several parameters, and add a line to the table below.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::container::{ChrootParams, LxcParams};
use super::external::ExternalParams;
use super::fake::FakeParams;
use super::kvm::KvmParams;
use super::set::{Overrides, ParamSpec, ParameterSet};
use super::value::{ParamError, ParamRef};
use super::xen::{XenHvmParams, XenPvmParams};
use crate::params::{MigrationMode, RebootBehavior};

/// The kvm parameters in which an instance differs from the cluster's defaults.
pub type KvmOverrides = Overrides<KvmParams>;

/// The parameters of a hypervisor.
pub trait HypervisorParams: ParameterSet {
    /// Checks each value, and the rules between them. `vcpus` is `None` if it is not known.
    ///
    /// # Errors
    /// A [`ParamError`] for the first invalid or conflicting parameter.
    fn check(&self, _vcpus: Option<u32>) -> Result<(), ParamError> {
        self.check_values()
    }
}

/// The table of hypervisors: `Variant = "word", field: Parameters;`.
macro_rules! hypervisors {
    ($($(#[$doc:meta])* $Kind:ident = $word:literal, $field:ident: $Params:ident;)*) => {
        /// The hypervisors.
        #[derive(
            Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
        )]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        #[serde(rename_all = "kebab-case")]
        pub enum HypervisorKind {
            $($(#[$doc])* $Kind,)*
        }

        impl HypervisorKind {
            pub const ALL: [Self; [$($word),*].len()] = [$(Self::$Kind),*];

            /// The name of the hypervisor in Ganeti.
            #[must_use]
            pub fn as_str(self) -> &'static str {
                match self { $(Self::$Kind => $word,)* }
            }

            /// The specifications of the hypervisor's parameters.
            #[must_use]
            pub fn specs(self) -> &'static [ParamSpec] {
                match self { $(Self::$Kind => $Params::SPECS,)* }
            }
        }

        /// Cluster-wide defaults of every hypervisor.
        #[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        pub struct HypervisorDefaults {
            $($(#[$doc])* #[serde(rename = $word)] pub $field: $Params,)*
        }

        impl HypervisorDefaults {
            /// The values of one hypervisor's parameters.
            #[must_use]
            pub fn values(&self, kind: HypervisorKind) -> Vec<(&'static str, ParamRef<'_>)> {
                match kind { $(HypervisorKind::$Kind => named_values(&self.$field),)* }
            }

            /// Checks the defaults of each hypervisor, except for rules that need an instance's
            /// number of virtual CPUs.
            ///
            /// # Errors
            /// A [`ParamError`] for the first invalid or conflicting parameter.
            pub fn check(&self) -> Result<(), ParamError> {
                $(self.$field.check(None)?;)*
                Ok(())
            }

            /// Replaces the defaults of one hypervisor.
            pub fn put(&mut self, params: HvParams) {
                match params { $(HvParams::$Kind(params) => self.$field = *params,)* }
            }
        }

        /// A change to the defaults. Unset parameters stay unchanged.
        #[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        #[serde(deny_unknown_fields)]
        pub struct DefaultsChange {
            $(
                $(#[$doc])*
                #[serde(rename = $word, skip_serializing_if = "Option::is_none")]
                pub $field: Option<Overrides<$Params>>,
            )*
        }

        impl DefaultsChange {
            /// Returns `defaults` with this change applied.
            #[must_use]
            pub fn apply_to(&self, defaults: &HypervisorDefaults) -> HypervisorDefaults {
                let mut changed = defaults.clone();
                $(if let Some(overrides) = &self.$field {
                    changed.$field = overrides.apply_to(&defaults.$field);
                })*
                changed
            }

            /// Sets the change for one hypervisor, and returns the change that it replaces.
            pub fn put(&mut self, overrides: HvOverrides) -> Option<HvOverrides> {
                match overrides {
                    $(HvOverrides::$Kind(overrides) => {
                        self.$field.replace(overrides).map(HvOverrides::$Kind)
                    })*
                }
            }
        }

        /// Overrides of one instance, for its hypervisor.
        #[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        #[serde(rename_all = "kebab-case")]
        pub enum HvOverrides {
            $($(#[$doc])* $Kind(Overrides<$Params>),)*
        }

        impl HvOverrides {
            /// No overrides.
            #[must_use]
            pub fn none(kind: HypervisorKind) -> Self {
                match kind { $(HypervisorKind::$Kind => Self::$Kind(Overrides::default()),)* }
            }

            #[must_use]
            pub fn kind(&self) -> HypervisorKind {
                match self { $(Self::$Kind(_) => HypervisorKind::$Kind,)* }
            }

            /// Sets one parameter from text.
            ///
            /// # Errors
            /// A [`ParamError`] if the parameter is unknown or the text is invalid.
            pub fn set(&mut self, name: &str, text: &str) -> Result<(), ParamError> {
                match self { $(Self::$Kind(overrides) => overrides.set(name, text),)* }
            }

            /// Removes the override of one parameter.
            ///
            /// # Errors
            /// A [`ParamError`] if the parameter is unknown.
            pub fn unset(&mut self, name: &str) -> Result<(), ParamError> {
                match self { $(Self::$Kind(overrides) => overrides.unset(name),)* }
            }

            /// Returns `defaults` with these overrides applied.
            #[must_use]
            pub fn apply_to(&self, defaults: &HypervisorDefaults) -> HvParams {
                match self {
                    $(Self::$Kind(overrides) => overrides.apply_to(&defaults.$field).into(),)*
                }
            }

            /// Names and values that are set.
            #[must_use]
            pub fn rows(&self) -> BTreeMap<&'static str, String> {
                match self { $(Self::$Kind(overrides) => overrides.rows(),)* }
            }

            /// The values that are set.
            #[must_use]
            pub fn values(&self) -> Vec<(&'static str, ParamRef<'_>)> {
                match self {
                    $(Self::$Kind(overrides) => {
                        overrides.iter().map(|(spec, value)| (spec.name, value)).collect()
                    })*
                }
            }

            /// One value, if it is set.
            #[must_use]
            pub fn get(&self, name: &str) -> Option<ParamRef<'_>> {
                match self { $(Self::$Kind(overrides) => overrides.get(name),)* }
            }

            /// Checks values that were deserialized, and so have bypassed [`Self::set`].
            ///
            /// # Errors
            /// A [`ParamError`] for the first invalid value.
            pub fn check_values(&self) -> Result<(), ParamError> {
                match self { $(Self::$Kind(overrides) => overrides.check_values(),)* }
            }
        }

        /// The parameters that a guest runs with. Boxed, because some sets exceed a kilobyte.
        #[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        #[serde(rename_all = "kebab-case")]
        pub enum HvParams {
            $($(#[$doc])* $Kind(Box<$Params>),)*
        }

        $(impl From<$Params> for HvParams {
            fn from(params: $Params) -> Self {
                Self::$Kind(Box::new(params))
            }
        })*

        impl HvParams {
            #[must_use]
            pub fn kind(&self) -> HypervisorKind {
                match self { $(Self::$Kind(_) => HypervisorKind::$Kind,)* }
            }

            /// Sets a parameter. Returns `false` if it is unknown or the value has the wrong type.
            pub(crate) fn put(&mut self, name: &str, value: ParamRef<'_>) -> bool {
                match self { $(Self::$Kind(params) => params.put(name, value),)* }
            }

            /// Sets the machine type. Hypervisors without machine types ignore it.
            #[must_use]
            pub fn with_machine(mut self, machine: &str) -> Self {
                let machine = ParamRef::Text(machine);
                let _is_supported = match &mut self {
                    $(Self::$Kind(params) => params.put("machine_version", machine),)*
                };
                self
            }

            /// Pins the accelerator that a running guest reports, so that a migration target does
            /// not choose its own: an emulated guest hangs if it continues under KVM.
            #[must_use]
            pub fn with_accelerator(mut self, accelerator: &str) -> Self {
                let flag = if accelerator == "kvm" { "enabled" } else { "disabled" };
                let _is_supported = match &mut self {
                    $(Self::$Kind(params) => params.put("kvm_flag", ParamRef::Text(flag)),)*
                };
                self
            }

            /// All parameters with their values.
            #[must_use]
            pub fn values(&self) -> Vec<(&'static str, ParamRef<'_>)> {
                match self { $(Self::$Kind(params) => named_values(params.as_ref()),)* }
            }

            /// Checks each value, and the rules between them.
            ///
            /// # Errors
            /// A [`ParamError`] for the first invalid or conflicting parameter.
            pub fn check(&self, vcpus: u32) -> Result<(), ParamError> {
                match self {
                    $(Self::$Kind(params) => HypervisorParams::check(&**params, Some(vcpus)),)*
                }
            }
        }
    };
}

hypervisors! {
    /// QEMU, accelerated by KVM where that works.
    Kvm = "kvm", kvm: KvmParams;
    /// Simulates guests with files, for tests.
    Fake = "fake", fake: FakeParams;
    /// Xen without emulated hardware: PV and PVH.
    XenPvm = "xen-pvm", xen_pvm: XenPvmParams;
    /// Xen with emulated hardware.
    XenHvm = "xen-hvm", xen_hvm: XenHvmParams;
    /// Containers.
    Lxc = "lxc", lxc: LxcParams;
    /// Processes with another root directory.
    Chroot = "chroot", chroot: ChrootParams;
    /// A hypervisor that an embedding program provides.
    External = "external", external: ExternalParams;
}

impl HypervisorKind {
    /// Checks the number of disks of a guest.
    ///
    /// # Errors
    /// [`ParamError::Conflict`] if a container or chroot guest does not have exactly one disk.
    pub fn check_disks(self, n_disks: usize) -> Result<(), ParamError> {
        match self {
            Self::Lxc | Self::Chroot if n_disks != 1 => {
                let reason =
                    format!("needs exactly one disk for its root file system, not {n_disks}");
                Err(super::kvm_rules::conflict("hypervisor", self.as_str(), reason))
            }
            _ => Ok(()),
        }
    }

    /// Whether disks and interfaces of a running guest can change.
    #[must_use]
    pub fn has_hotplug(self) -> bool {
        matches!(self, Self::Kvm | Self::Fake)
    }

    /// Whether the two nodes of a migration can switch a guest over without the master.
    #[must_use]
    pub fn has_direct_switchover(self) -> bool {
        matches!(self, Self::Kvm | Self::Fake)
    }

    /// Whether the disks and NICs of its guests can have rate limits.
    #[must_use]
    pub fn has_rate_limits(self) -> bool {
        matches!(self, Self::Kvm | Self::Fake)
    }

    /// Parses a name that [`Self::as_str`] returns.
    #[must_use]
    pub fn from_name(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.as_str() == word)
    }
}

impl std::fmt::Display for HypervisorKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(self.as_str())
    }
}

fn named_values<P: ParameterSet>(params: &P) -> Vec<(&'static str, ParamRef<'_>)> {
    P::SPECS.iter().map(|spec| spec.name).zip(params.values()).collect()
}

impl HvParams {
    /// One value, if this hypervisor has such a parameter.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<ParamRef<'_>> {
        self.values().into_iter().find_map(|(known, value)| (known == name).then_some(value))
    }

    /// The name of the provider, if the hypervisor is external.
    #[must_use]
    pub fn provider(&self) -> Option<&str> {
        if let Self::External(params) = self { Some(&params.provider) } else { None }
    }

    /// The value of `migration_mode`. Containers cannot migrate; they report the default.
    #[must_use]
    pub fn migration_mode(&self) -> MigrationMode {
        match self {
            Self::Kvm(params) => params.migration_mode,
            Self::XenPvm(params) => params.migration_mode,
            Self::XenHvm(params) => params.migration_mode,
            Self::Fake(params) => params.migration_mode,
            Self::External(params) => params.migration_mode,
            Self::Lxc(_) | Self::Chroot(_) => MigrationMode::Live,
        }
    }

    /// What happens when the guest reboots itself.
    #[must_use]
    pub fn reboot_behavior(&self) -> RebootBehavior {
        match self {
            Self::Kvm(params) => params.reboot_behavior,
            Self::XenPvm(params) => params.reboot_behavior,
            Self::XenHvm(params) => params.reboot_behavior,
            Self::Fake(_) | Self::Lxc(_) | Self::Chroot(_) | Self::External(_) => {
                RebootBehavior::Reboot
            }
        }
    }

    /// Names and values, in order.
    #[must_use]
    pub fn rows(&self) -> Vec<(&'static str, String)> {
        self.values().into_iter().map(|(name, value)| (name, value.to_text())).collect()
    }
}
