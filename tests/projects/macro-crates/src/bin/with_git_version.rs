fn main() {
    print!("{}", git_version::git_version!(args = ["--tags"], fallback = "unknown"));
}
