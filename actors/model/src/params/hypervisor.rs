//! The hypervisors, and the parameters of each.
//!
//! Adding one: its parameters (`parameter_set!`, and [`HypervisorParams`] for rules that concern
//! several of them), and one line in the table below.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::container::{ChrootParams, LxcParams};
use super::fake::FakeParams;
use super::kvm::KvmParams;
use super::set::{Overrides, ParamSpec, ParameterSet};
use super::value::{ParamError, ParamRef};
use super::xen::{XenHvmParams, XenPvmParams};
use crate::params::{MigrationMode, RebootBehavior};

/// In what an instance under kvm differs from the cluster's defaults.
pub type KvmOverrides = Overrides<KvmParams>;

/// The parameters of a hypervisor.
pub trait HypervisorParams: ParameterSet {
    /// Checks each value, and the rules between them; `vcpus` where it is known.
    ///
    /// # Errors
    /// Names the first parameter that is wrong, its value, and what would be right.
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
            /// All of them.
            pub const ALL: [Self; [$($word),*].len()] = [$(Self::$Kind),*];

            /// Ganeti's word.
            #[must_use]
            pub fn as_str(self) -> &'static str {
                match self { $(Self::$Kind => $word,)* }
            }

            /// Its parameters.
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
                match kind { $(HypervisorKind::$Kind => named(&self.$field),)* }
            }

            /// Checks those of each hypervisor. How many virtual CPUs there are is known of an
            /// instance only.
            ///
            /// # Errors
            /// Names the first parameter that is wrong, its value, and what would be right.
            pub fn check(&self) -> Result<(), ParamError> {
                $(self.$field.check(None)?;)*
                Ok(())
            }

            /// Replaces the defaults of one hypervisor.
            pub fn put(&mut self, params: HvParams) {
                match params { $(HvParams::$Kind(params) => self.$field = *params,)* }
            }
        }

        /// What changes of the defaults; what is not said stays as it is.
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
            /// The defaults with this change.
            #[must_use]
            pub fn over(&self, defaults: &HypervisorDefaults) -> HypervisorDefaults {
                let mut changed = defaults.clone();
                $(if let Some(over) = &self.$field {
                    changed.$field = over.over(&defaults.$field);
                })*
                changed
            }

            /// Adds what changes for one hypervisor; gives what was there for it before.
            pub fn put(&mut self, over: HvOverrides) -> Option<HvOverrides> {
                match over {
                    $(HvOverrides::$Kind(over) => {
                        self.$field.replace(over).map(HvOverrides::$Kind)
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

            /// Which hypervisor.
            #[must_use]
            pub fn kind(&self) -> HypervisorKind {
                match self { $(Self::$Kind(_) => HypervisorKind::$Kind,)* }
            }

            /// Sets one parameter from text.
            ///
            /// # Errors
            /// When there is no such parameter, or it does not accept the text.
            pub fn set(&mut self, name: &str, text: &str) -> Result<(), ParamError> {
                match self { $(Self::$Kind(over) => over.set(name, text),)* }
            }

            /// Lets one parameter have its default again.
            ///
            /// # Errors
            /// When there is no such parameter.
            pub fn unset(&mut self, name: &str) -> Result<(), ParamError> {
                match self { $(Self::$Kind(over) => over.unset(name),)* }
            }

            /// The defaults with these overrides.
            #[must_use]
            pub fn over(&self, defaults: &HypervisorDefaults) -> HvParams {
                match self { $(Self::$Kind(over) => over.over(&defaults.$field).into(),)* }
            }

            /// Names and values that are set.
            #[must_use]
            pub fn rows(&self) -> BTreeMap<&'static str, String> {
                match self { $(Self::$Kind(over) => over.rows(),)* }
            }

            /// The values that are set.
            #[must_use]
            pub fn values(&self) -> Vec<(&'static str, ParamRef<'_>)> {
                match self {
                    $(Self::$Kind(over) => {
                        over.iter().map(|(spec, value)| (spec.name, value)).collect()
                    })*
                }
            }

            /// One value, if it is set.
            #[must_use]
            pub fn get(&self, name: &str) -> Option<ParamRef<'_>> {
                match self { $(Self::$Kind(over) => over.get(name),)* }
            }

            /// Whether each value is one that its parameter accepts: what was not typed but sent.
            ///
            /// # Errors
            /// Names the first that is not.
            pub fn check_values(&self) -> Result<(), ParamError> {
                match self { $(Self::$Kind(over) => over.check_values(),)* }
            }
        }

        /// The parameters that a guest runs with. In boxes, because some sets have over a kilobyte.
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
            /// Which hypervisor.
            #[must_use]
            pub fn kind(&self) -> HypervisorKind {
                match self { $(Self::$Kind(_) => HypervisorKind::$Kind,)* }
            }

            /// The same on this machine type. Hypervisors without machine types ignore it.
            #[must_use]
            pub fn on_machine(mut self, machine: &str) -> Self {
                let machine = ParamRef::Text(machine);
                let _has_one = match &mut self {
                    $(Self::$Kind(params) => params.put("machine_version", machine),)*
                };
                self
            }

            /// The same with the accelerator that a guest reports, so that another node does not
            /// choose its own: an emulated guest hangs if it continues under KVM.
            #[must_use]
            pub fn on_accelerator(mut self, accelerator: &str) -> Self {
                let flag = if accelerator == "kvm" { "enabled" } else { "disabled" };
                let _has_one = match &mut self {
                    $(Self::$Kind(params) => params.put("kvm_flag", ParamRef::Text(flag)),)*
                };
                self
            }

            /// The values.
            #[must_use]
            pub fn values(&self) -> Vec<(&'static str, ParamRef<'_>)> {
                match self { $(Self::$Kind(params) => named(params.as_ref()),)* }
            }

            /// Checks each value, and the rules between them.
            ///
            /// # Errors
            /// Names the first parameter that is wrong, its value, and what would be right.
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
    /// A hypervisor of files, for tests.
    Fake = "fake", fake: FakeParams;
    /// Xen without emulated hardware: PV and PVH.
    XenPvm = "xen-pvm", xen_pvm: XenPvmParams;
    /// Xen with emulated hardware.
    XenHvm = "xen-hvm", xen_hvm: XenHvmParams;
    /// Containers.
    Lxc = "lxc", lxc: LxcParams;
    /// Processes with another root directory.
    Chroot = "chroot", chroot: ChrootParams;
}

impl HypervisorKind {
    /// Checks the number of disks of a guest (H146).
    ///
    /// # Errors
    /// When this hypervisor needs another number.
    pub fn check_disks(self, n_disks: usize) -> Result<(), ParamError> {
        match self {
            Self::Lxc | Self::Chroot if n_disks != 1 => {
                let why = format!("needs exactly one disk for its root file system, not {n_disks}");
                Err(super::kvm_rules::conflict("hypervisor", self.as_str(), why))
            }
            _ => Ok(()),
        }
    }

    /// Whether disks and interfaces of a running guest can change (H142).
    #[must_use]
    pub fn has_hotplug(self) -> bool {
        matches!(self, Self::Kvm | Self::Fake)
    }

    /// From Ganeti's word.
    #[must_use]
    pub fn from_word(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.as_str() == word)
    }
}

impl std::fmt::Display for HypervisorKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(self.as_str())
    }
}

fn named<P: ParameterSet>(params: &P) -> Vec<(&'static str, ParamRef<'_>)> {
    P::SPECS.iter().map(|spec| spec.name).zip(params.values()).collect()
}

impl HvParams {
    /// One value, if this hypervisor has such a parameter.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<ParamRef<'_>> {
        self.values().into_iter().find_map(|(known, value)| (known == name).then_some(value))
    }

    /// Containers cannot migrate; they report the default.
    #[must_use]
    pub fn migration_mode(&self) -> MigrationMode {
        match self {
            Self::Kvm(params) => params.migration_mode,
            Self::XenPvm(params) => params.migration_mode,
            Self::XenHvm(params) => params.migration_mode,
            Self::Fake(params) => params.migration_mode,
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
            Self::Fake(_) | Self::Lxc(_) | Self::Chroot(_) => RebootBehavior::Reboot,
        }
    }

    /// Names and values, in order.
    #[must_use]
    pub fn rows(&self) -> Vec<(&'static str, String)> {
        self.values().into_iter().map(|(name, value)| (name, value.to_text())).collect()
    }
}
