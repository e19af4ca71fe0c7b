//! `mesh find`

use mesh_node::control::ObjectLocations;
use mesh_protocol::name::ObjectName;
use mesh_protocol::peer::PeerId;
use mesh_protocol::wire::records::RecordKey;

use crate::args::FindArgs;
use crate::error::CliError;
use crate::exit;
use crate::node::{find_by_node, no_node_error};
use crate::output::print_line;

pub(crate) fn run(args: &FindArgs) -> Result<(), CliError> {
    let name: ObjectName = args.name.parse()?;
    let key = match &name {
        ObjectName::Thunk(thunk, _) => RecordKey::Reduction(*thunk),
        ObjectName::Value(value) => RecordKey::Provider(value.digest()),
    };
    let found = find_by_node(key)?.ok_or_else(no_node_error)?;
    if args.json {
        print_line(json(&found))?;
    } else {
        lines(&found)?;
    }
    let missing = || CliError::new(exit::NOT_FOUND, format_args!("no connected member has {name}"));
    found.is_known().ok_or_else(missing)
}

fn lines(found: &ObjectLocations) -> Result<(), CliError> {
    if found.is_here {
        print_line("here")?;
    }
    for (peer, name) in &found.providers {
        print_line(format_args!("{}  {name}", peer.short()))?;
    }
    let Some((reduction, publisher)) = &found.reduction else { return Ok(()) };
    for (tag, output) in &reduction.outputs {
        print_line(format_args!("#{tag}  {}", serde_json::json!(output)))?;
    }
    let executor: String = reduction.executor.chars().take(16).collect();
    print_line(format_args!("run by {executor}, according to {}", publisher.short()))
}

fn json(found: &ObjectLocations) -> serde_json::Value {
    let provider = |(peer, name): &(PeerId, String)| serde_json::json!({ "peer": peer.to_string(), "name": name });
    let reduction = found.reduction.as_ref().map(|(reduction, publisher)| {
        serde_json::json!({
            "outputs": reduction.outputs,
            "stdout": reduction.stdout,
            "stderr": reduction.stderr,
            "executor": reduction.executor,
            "publisher": publisher.to_string(),
        })
    });
    serde_json::json!({
        "here": found.is_here,
        "providers": found.providers.iter().map(provider).collect::<Vec<_>>(),
        "reduction": reduction,
    })
}
