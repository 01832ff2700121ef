//! The `gantry pci add` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_model::config::pci::NodeDevice;
use gantry_model::names::PciPoolName;
use gantry_model::opcodes::PciPoolAdd;

/// Create a pool of devices that are interchangeable for their guests
///
/// `gantry pci scan` lists the addresses. An instance asks for a device with `--pci-devices POOL`,
/// and for a virtual function of a network card with `--net N:mode=sriov,link=POOL,vlan=ID`.
///
/// Example: gantry pci add --device node1=03:00.0 --device node2=41:00.0 gpu
#[derive(Clone, Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("devices").required(true).multiple(true))]
pub(crate) struct Args {
    /// Name of the new pool
    #[arg(value_name = "POOL")]
    name: PciPoolName,
    /// A device, with the other functions of its slot that share its IOMMU group; can be repeated
    #[arg(long, value_name = "NODE=ADDRESS", group = "devices")]
    device: Vec<NodeDevice>,
    /// An SR-IOV card whose virtual functions all join the pool; can be repeated
    #[arg(long, value_name = "NODE=ADDRESS", group = "devices")]
    virtual_functions_of: Vec<NodeDevice>,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let op = PciPoolAdd {
        name: args.name,
        devices: args.device,
        virtual_functions_of: args.virtual_functions_of,
    };
    let request = ctx.request(op, &args.job.op_options());
    run_one(ctx, request, args.job.submit).await.map(drop)
}
