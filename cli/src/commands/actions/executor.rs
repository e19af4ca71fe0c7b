//! `mesh executor`: serves any client of one workspace, at an address that stays the same.

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;

use data_encoding::HEXLOWER;
use mesh_protocol::name::Digest;
use mesh_store::{Store, files};
use tokio::net::{TcpListener, UnixListener};

use super::{Server, bazel, sum_up};
use crate::args::ExecutorArgs;
use crate::commands::runtime::Termination;
use crate::error::CliError;
use crate::output::print_line;
use crate::text::line_of;
use crate::{exit, home};

/// Directory in the home with the socket and the token of each workspace.
const DIRECTORY: &str = "executors";

/// Time without actions after which a build has probably ended.
const PAUSE: Duration = Duration::from_secs(1);

/// Number of random bytes in a token.
const TOKEN_BYTES: usize = 16;

pub(crate) fn run(store: &Store, args: &ExecutorArgs) -> Result<(), CliError> {
    let server = Server::start(store, &args.actions, None)?;
    let served = server.runtime.block_on(serve(&server, store, args.port));
    server.finish(store, served.as_ref().map_or_else(CliError::code, |()| exit::SUCCESS))?;
    served
}

async fn serve(server: &Server, store: &Store, port: Option<u16>) -> Result<(), CliError> {
    let Server { executor, workspace, slots, .. } = server;
    let directory =
        std::path::absolute(home::directory()?.join(DIRECTORY)).map_err(CliError::io("."))?;
    let socket = directory.join(&Digest::of(workspace.as_os_str().as_encoded_bytes()).hex()[..12]);
    let path = socket.with_extension("token");
    let mut file = home::open_lock(&path)?;
    if file.try_lock().is_err() {
        return Err(CliError::new(
            exit::UNAVAILABLE,
            format_args!("another `mesh executor` serves {}", workspace.display()),
        ));
    }
    let token = token_in(&mut file).map_err(CliError::io(&path))?;
    let termination = Termination::listen()?;
    // An earlier one may have been killed.
    let _ = std::fs::remove_file(&socket);
    let listener = UnixListener::bind(&socket).map_err(CliError::io(&socket))?;
    let on_port = match port {
        Some(port) => Some(
            TcpListener::bind((Ipv4Addr::LOCALHOST, port))
                .await
                .map_err(CliError::io(format!("port {port}")))?,
        ),
        None => None,
    };
    let address = on_port
        .as_ref()
        .map(TcpListener::local_addr)
        .transpose()
        .map_err(CliError::io("the port"))?;
    print_line(
        for_bazel(&socket, *slots)
            + &address.map_or_default(|it| for_pants(&it.to_string(), &token)),
    )?;
    let served = tokio::select! {
        served = executor.serve(listener) => served,
        Some(served) = async { Some(executor.serve_with_token(on_port?, &token).await) } => served,
        released = executor.release_old_objects() => released,
        Err(error) = sum_up_builds(server, store) => return Err(error),
        () = termination.requested() => Ok(()),
    };
    let _ = std::fs::remove_file(&socket);
    served.map_err(CliError::io(&socket))
}

/// Ends the record at each pause, so that the views have the last build, and the memory does not grow for months.
async fn sum_up_builds(server: &Server, store: &Store) -> Result<(), CliError> {
    let Server { account, executor, .. } = server;
    if !account.begin_series() {
        return Ok(());
    }
    let mut before = None;
    loop {
        tokio::time::sleep(PAUSE).await;
        let now = account.read(|record| record.counts().steps());
        if before.replace(now) == Some(now) && executor.is_idle() {
            sum_up(account, store, u8::from(now.failed > 0))?;
        }
    }
}

/// Returns the token in a private file, which gets one if it has none.
fn token_in(file: &mut File) -> io::Result<String> {
    let mut token = Vec::new();
    Read::take(&mut *file, 2 * TOKEN_BYTES as u64).read_to_end(&mut token)?;
    if let Some(known) = HEXLOWER.decode(&token).ok().filter(|it| it.len() == TOKEN_BYTES) {
        return Ok(HEXLOWER.encode(&known));
    }
    let token = HEXLOWER.encode(&mesh_node::net::identity::random::<TOKEN_BYTES>()?);
    files::make_private(file)?;
    file.set_len(0).and_then(|()| io::Seek::rewind(file))?;
    file.write_all(token.as_bytes()).map(|()| token)
}

fn for_bazel(socket: &Path, slots: (usize, usize)) -> String {
    let options = bazel::options(socket, slots).into_iter();
    let lines = options.map(|it| format!("\nbuild {}", line_of(&[it])));
    lines.fold(
        "# For Bazel, in a file that .bazelrc imports and version control ignores:".to_owned(),
        |all, it| all + &it,
    )
}

fn for_pants(address: &str, token: &str) -> String {
    format!(
        "\n\n# For Pants, in .pants.rc, which version control must ignore:\n\
         [GLOBAL]\n\
         remote_execution = true\n\
         remote_cache_read = true\n\
         remote_execution_address = \"grpc://{address}\"\n\
         remote_execution_headers = {{ authorization = \"Bearer {token}\" }}\n\
         remote_store_address = \"grpc://{address}\"\n\
         remote_store_headers = {{ authorization = \"Bearer {token}\" }}"
    )
}
