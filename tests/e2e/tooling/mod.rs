//! The project's own tools: the harness, the benchmarks and the documents.

mod bench;
mod documents;
mod harness;
mod network;
mod office;
mod speedup;
