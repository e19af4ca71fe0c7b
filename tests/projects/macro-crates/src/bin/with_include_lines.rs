fn main() {
    print!("{:?}", include_lines::include_lines!("assets/text"));
}
