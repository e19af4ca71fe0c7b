#define NAME by_macro
