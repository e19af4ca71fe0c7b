//! The parts of a thunk and of its result by which volunteers are judged.

use serde::Serialize;

use crate::codec::{self, Format};
use crate::sched::estimate::Kind;
use crate::thunk::{Reduction, Thunk};

/// Input with the code that a thunk of the Python package runs. All of those thunks have the same arguments.
const PYTHON_FUNCTION: &str = "/mesh/function";

/// Hashes of everything in a result that two correct runs have in common.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Answer {
    pub(super) outputs: [u8; 32],
    pub(super) streams: [u8; 32],
}

impl Answer {
    /// Returns the hashes of the outputs and of both streams.
    pub fn of(reduction: &Reduction) -> Self {
        let streams = hash(&(reduction.stdout, reduction.stderr));
        Self { outputs: hash(&reduction.outputs), streams }
    }
}

fn hash(value: &impl Serialize) -> [u8; 32] {
    const FORMAT: Format = Format { magic: *b"\x89MHASHD\x01", bytes_max: u64::MAX };
    // Maps, texts and names always have an encoding.
    blake3::hash(&codec::encode(FORMAT, value).unwrap_or_default()).into()
}

/// The program of a thunk, without its data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Work {
    pub(super) kind: Kind,
    pub(super) command: u64,
    /// True if the model of a tool has made the thunk, so that its kind says what it does.
    pub(super) is_modelled: bool,
    /// True if every machine computes the same outputs, so that other ones prove a lie.
    pub(super) is_portable: bool,
}

impl Work {
    /// Returns the program of a thunk. `is_modelled` is true if the model of a tool has made the thunk.
    pub fn of(thunk: &Thunk, is_modelled: bool) -> Self {
        let spec = thunk.spec();
        let code = spec.inputs.iter().find(|(path, _)| path.as_str() == PYTHON_FUNCTION);
        let bytes = hash(&(spec.function.executable.as_str(), &spec.function.arguments, code));
        // Options such as `-flto` make all outputs of a compiler vary, which says nothing about its other compiles.
        let is_feature = |word: &&String| word.starts_with("-f") || word.ends_with("-coverage");
        let features =
            spec.function.arguments.iter().filter(|word| is_modelled && is_feature(word));
        Self {
            kind: features.fold(Kind::of(thunk), |kind, word| kind.with(word.split('=').next())),
            command: u64::from_le_bytes(std::array::from_fn(|at| bytes[at])),
            is_modelled,
            is_portable: is_modelled && !exceeds_model(thunk),
        }
    }

    /// Returns true if other outputs than those of a trusted member prove a lie.
    pub fn is_portable(self) -> bool {
        self.is_portable
    }

    /// Returns true if both have the same kind.
    pub(crate) fn is_like(self, other: Self) -> bool {
        self.kind == other.kind
    }

    /// Returns the work for a dispute between two answers. Messages of tools can mention the memory or the processor.
    pub(crate) fn between(self, one: Answer, other: Answer) -> Self {
        Self { is_portable: self.is_portable && one.outputs != other.outputs, ..self }
    }
}

/// Returns true if a tool may look at the machine, or loads code that may.
fn exceeds_model(thunk: &Thunk) -> bool {
    let spec = thunk.spec();
    // Older versions of GCC write the size of the memory into verbose assembly.
    let looks = |word: &String| {
        word == "native" || ["=native", "plugin", "verbose-asm"].iter().any(|it| word.contains(it))
    };
    let is_crate = spec.function.arguments.iter().any(|word| word.starts_with("--crate-name"));
    let has_macros = is_crate && spec.inputs.keys().any(|path| path.as_str().ends_with(".so"));
    has_macros || spec.function.arguments.iter().any(looks)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::name::ValueName;

    fn work(arguments: &str, (input, content): (&str, &str), is_modelled: bool) -> Work {
        let source = |text: &str| json!({"value": ValueName::of(text.as_bytes())});
        let thunk = json!({
            "function": {"executable": "/bin/tool", "arguments": Vec::from_iter(arguments.split(' ')), "working_directory": "/"},
            "inputs": {"/bin": {"source": source("tools"), "mode": "tree"}, input: {"source": source(content)}},
            "outputs": {"out": {"path": "/out/a.o"}},
        });
        Work::of(&Thunk::from_json(&thunk.to_string()).unwrap(), is_modelled)
    }

    #[test]
    fn only_a_step_whose_model_covers_it_is_portable() {
        let (source, library) = (("/src/a.c", ""), ("/src/libm.so", ""));
        assert!(work("-c native.c", source, true).is_portable);
        assert!(work("a.o -lm", library, true).is_portable);
        assert!(work("--crate-name a -L native=n", source, true).is_portable);
        assert!(!work("-c a.c", source, false).is_portable);
        assert!(!work("--crate-name a", library, true).is_portable);
        for arguments in ["-Wa,-march=native", "-S -fverbose-asm", "-Wl,-plugin,p.so"] {
            assert!(!work(arguments, source, true).is_portable, "{arguments}");
        }
        let one = Answer { outputs: [0; 32], streams: [0; 32] };
        let step = work("-c a.c", source, true);
        assert!(step.between(one, Answer { outputs: [1; 32], ..one }).is_portable);
        assert!(!step.between(one, Answer { streams: [1; 32], ..one }).is_portable);
    }

    #[test]
    fn features_of_a_compiler_are_judged_separately() {
        let kind = |arguments| work(arguments, ("/src/a.c", ""), true).kind;
        assert_eq!(kind("-c a.c -frandom-seed=a"), kind("-c b.c -O2 -frandom-seed=b"));
        for varying in ["-c a.c -flto", "-c a.c --coverage", "-c a.c -fprofile-generate"] {
            assert_ne!(kind(varying), kind("-c a.c"), "{varying}");
        }
    }

    #[test]
    fn a_function_of_python_is_part_of_the_command_and_data_is_not() {
        let command = |input, content| work("worker", (input, content), false).command;
        assert_eq!(command("/items", "a"), command("/items", "b"));
        assert_ne!(command(PYTHON_FUNCTION, "a"), command(PYTHON_FUNCTION, "b"));
    }
}
