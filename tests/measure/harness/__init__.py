"""The parts that benchmarks share: processes (`lab`), members of a mesh (`nodes`) and compiles (`emulation`)."""
