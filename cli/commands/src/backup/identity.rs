//! The option that says whether an imported or restored instance is the same machine.

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum IdentityChoice {
    Keep,
    New,
}

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct IdentityArg {
    /// Keep the machine's UUID, disk serial numbers and cloud-init ID, or get new ones
    ///
    /// By default they are kept if the instance keeps its name and the original is not in the
    /// cluster. With new ones, cloud-init makes new ssh host keys and runs the user data again.
    #[arg(long, value_name = "keep|new", hide_possible_values = true)]
    identity: Option<IdentityChoice>,
}

impl IdentityArg {
    /// The value of the opcode's `keep_identity`.
    pub(crate) fn keeps(&self) -> Option<bool> {
        self.identity.map(|choice| choice == IdentityChoice::Keep)
    }
}
