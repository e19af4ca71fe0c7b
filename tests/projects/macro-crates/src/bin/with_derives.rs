//! These macros read nothing, so that the crate has to be a thunk.

#[derive(Debug, serde::Serialize, serde::Deserialize, thiserror::Error)]
#[error("problem {code}")]
struct Problem {
    code: u8,
}

fn main() {
    print!("{}", Problem { code: 7 });
}
