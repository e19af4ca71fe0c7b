//! Arguments of `mesh service`.

use clap::{Args, Subcommand};

#[derive(Subcommand, Debug)]
pub(crate) enum ServiceCommand {
    /// Write a systemd user unit that runs `mesh join` with the settings of the configuration file
    ///
    /// The unit is ~/.config/systemd/user/mesh.service, or has a suffix if another home has that one. This command does not start it, but prints how to.
    Install(ServiceInstallArgs),
    /// Stop the service and remove its unit
    Uninstall,
}

#[derive(Args, Debug)]
pub(crate) struct ServiceInstallArgs {
    /// Print the unit instead of writing it
    #[arg(long)]
    pub(crate) print: bool,
}
