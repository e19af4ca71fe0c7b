fn main() {
    print!("{}", document_features::document_features!());
}
