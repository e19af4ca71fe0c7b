load_dotenv::try_load_dotenv!();

fn main() {
    print!("{:?}", option_env!("GREETING"));
}
