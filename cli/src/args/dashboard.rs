//! Arguments of `mesh dashboard`.

use clap::Args;
use mesh_node::metrics::Loopback;

#[derive(Args, Debug)]
pub(crate) struct DashboardArgs {
    /// Loopback address of the page. With port 0, the system chooses a port
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "127.0.0.1:0")]
    pub(crate) listen: Loopback,
}
