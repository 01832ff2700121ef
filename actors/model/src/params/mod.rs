//! Parameter sets: hypervisor and backend parameters with cluster defaults and overrides.
//!
//! Each set is a table with the type, default and valid values of each parameter. The hypervisors
//! implement the parameters, and the commands parse their options.

mod backend;
mod cdrom;
mod choices;
mod container;
mod cpu_mask;
mod external;
mod fake;
mod hypervisor;
mod inherited;
mod kvm;
mod kvm_rules;
mod node_files;
mod private;
mod profile;
mod raw;
#[cfg(feature = "schema")]
mod schema;
mod secret;
mod set;
mod value;
mod xen;

pub use backend::{BackendOverrides, BackendParams, MemoryRangeError};
pub use cdrom::{CDROM_PARAMS, CdMedium, EMPTY_DRIVE};
pub use choices::{
    BlockdevPrefix, BootDevice, DiskAio, DiskCache, DiskDiscard, DiskErrorPolicy, DiskType,
    Firmware, GraphicsCard, KvmFlag, MigrationMode, NicType, RebootBehavior, ScsiController,
    SecurityModel, SpiceImageCompression, SpiceStreamingVideo, SpiceWanCompression, TscMode,
    UsbMouse, VifType, XenDiskType, XenGuestType, XenNicType, XenSoundCard,
};
pub use container::{ChrootParams, LxcParams};
pub use cpu_mask::{CPU_MAX, CpuMask, CpuSet, NotACpuMask};
pub use external::ExternalParams;
pub use fake::FakeParams;
pub use hypervisor::{
    DefaultsChange, HvOverrides, HvParams, HypervisorDefaults, HypervisorKind, HypervisorParams,
    KvmOverrides,
};
pub use inherited::{
    InheritedError, InheritedOverrides, InheritedSpec, InheritedValue, PARAMETER_DEFAULT,
};
pub(crate) use inherited::{inherited_params, parse_override};
pub use kvm::{CLUSTER_ONLY_PARAMS, KVM_VCPUS_MAX, KvmParams};
pub use private::{PrivateParams, PrivateValue, REDACTED};
pub use profile::GuestProfile;
pub use raw::RawHvParams;
pub use secret::SecretParams;
pub use set::{Overrides, ParamSpec, ParameterSet};
pub use value::{
    PARAM_TEXT_BYTES_MAX, ParamError, ParamKind, ParamRef, ParamType, ParamValue, is_interface,
    is_normalized_abs_path, is_url,
};
pub use xen::{XenHvmParams, XenPvmParams};
