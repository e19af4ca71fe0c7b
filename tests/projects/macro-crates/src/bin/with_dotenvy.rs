fn main() {
    print!("{}", dotenvy_macro::dotenv!("GREETING"));
}
