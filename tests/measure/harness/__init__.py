"""The parts that benchmarks share: processes, hosts, members of a mesh, its peers, and emulated compiles."""
