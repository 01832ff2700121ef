//! The `gantry pci modify` command.

use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::jobs::run_one;
use gantry_framework::options::JobArgs;
use gantry_model::config::pci::NodeDevice;
use gantry_model::names::PciPoolName;
use gantry_model::opcodes::PciPoolSetParams;

/// Add devices to a pool, or remove them
///
/// After you have replaced a card with another model, add its address again. A running guest keeps
/// a removed device until it stops.
///
/// Example: gantry pci modify --add-device node3=03:00.0 gpu
#[derive(Clone, Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("changes").required(true).multiple(true))]
pub(crate) struct Args {
    /// Name of the pool
    #[arg(value_name = "POOL")]
    name: PciPoolName,
    /// A device to add; can be repeated
    #[arg(long, value_name = "NODE=ADDRESS", group = "changes")]
    add_device: Vec<NodeDevice>,
    /// An SR-IOV card whose virtual functions are all added; can be repeated
    #[arg(long, value_name = "NODE=ADDRESS", group = "changes")]
    add_virtual_functions_of: Vec<NodeDevice>,
    /// A device or a virtual function to remove; can be repeated
    #[arg(long, value_name = "NODE=ADDRESS", group = "changes")]
    remove_device: Vec<NodeDevice>,
    #[command(flatten)]
    job: JobArgs,
}

pub(crate) async fn run(ctx: &mut Context<'_>, args: Args) -> Result<(), CommandError> {
    let op = PciPoolSetParams {
        name: args.name,
        remove_devices: args.remove_device,
        add_devices: args.add_device,
        add_virtual_functions_of: args.add_virtual_functions_of,
    };
    let request = ctx.request(op, &args.job.op_options());
    run_one(ctx, request, args.job.submit).await.map(drop)
}
