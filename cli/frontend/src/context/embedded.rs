//! Files whose bytes a step copies into a program.

use std::fs::File;
use std::io::{self, Read as _};

use mesh_protocol::name::{Hasher, ValueName};
use mesh_protocol::thunk::Source;

use super::Context;
use crate::own_paths;
use crate::reason::{FrontendError, LocalReason, PlanResult};

impl Context<'_> {
    /// Rejects a file that has [its own root](own_paths), because a sandbox would have the neutral one.
    pub(crate) fn check_embedded(&self, real: &str) -> PlanResult<()> {
        if !self.has_own_paths {
            return Ok(());
        }
        let Source::Value(stored) = self.view.source(real)?.source else {
            return Err(FrontendError::NeedsContent(vec![real.into()]));
        };
        match differs(real, stored).map_err(|error| LocalReason::of_io(real, &error))? {
            true => Err(LocalReason::Unclear("it embeds a file with mapped paths").into()),
            false => Ok(()),
        }
    }
}

fn differs(path: &str, stored: ValueName) -> io::Result<bool> {
    const PIECE_BYTES: u64 = 16 << 10;
    let (file, mut piece, mut hasher) = (File::open(path)?, Vec::new(), Hasher::new());
    (&file).take(PIECE_BYTES).read_to_end(&mut piece)?;
    if !own_paths::may_have_paths(&piece) {
        return Ok(false);
    }
    while !piece.is_empty() {
        hasher.update(&piece);
        piece.clear();
        (&file).take(PIECE_BYTES).read_to_end(&mut piece)?;
    }
    Ok(hasher.finish() != stored.digest())
}
