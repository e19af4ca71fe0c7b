//! Compilers with unusual variables, files and options, and with failures in between.

use mesh_tests::Trial;

use super::trials;

/// Compiles and links with headers and libraries that variables name. Each build starts from scratch.
fn surroundings(lines: &[&str]) -> Trial {
    Trial::makefile(
        "
m.o: force
    gcc -c m.c
    g++ -c m.cc -o mcc.o
    gcc -E m.c -o m.i
lib: force
    gcc -c l1.c -o l1.o && ar rcs lib1/libl.a l1.o
    gcc -c l2.c -o l2.o && ar rcs lib2/libl.a l2.o
prog: force
    gcc main.c -ll -o prog
force:
",
    )
    .file("m.c", "#include \"e.h\"\n#if __has_include(\"opt.h\")\nint o;\n#endif\nint v = V;\n")
    .file("m.cc", "#include <e.h>\nint v = V;\n")
    .file("l1.c", "int l(void) { return 1; }\n")
    .file("l2.c", "int l(void) { return 2; }\n")
    .file("main.c", "int l(void);\nint main(void) { return l(); }\n")
    .file("p1/e.h", "#define V 1\n")
    .file("p2/e.h", "#define V 2\n")
    .file("lib1/README", "")
    .file("lib2/README", "")
    .file("bin/as", "#!/bin/sh\necho wrapped >&2\nexec /usr/bin/as \"$@\"\n")
    .fix("echo > p1/opt.h")
    .builds(lines)
}

/// Runs one recipe with `make -i` in a directory with the files `f.c` and `m.c`.
fn files(recipe: &str) -> Trial {
    Trial::recipe(recipe)
        .file("f.c", "int f(void) { return 1; }\n")
        .file("m.c", MAIN)
        .file("real/README", "")
        .builds(&["make -i"])
        .fix("rm -rf *.o *.a u* out; touch ok.c")
}

const MAIN: &str = "int main(void) { return 0; }\n";

/// Makes a precompiled header, and an object that depends on the state of its preprocessor.
fn state_in_header(options: &str) -> Trial {
    let header = "#include \"once.h\"\n#undef GIVEN\nenum { FIRST = __COUNTER__ };\n";
    let source = "#undef INNER\n#include \"once.h\"\nint counter = __COUNTER__;\n\
                  #ifdef INNER\nint inner;\n#endif\n#ifdef GIVEN\nint given;\n#endif\n";
    let recipe = format!(
        "c='clang -DGIVEN {options}'; $$c -x c-header all.h -o h.pch; $$c -include-pch h.pch -c s.c -o out"
    );
    let trial = Trial::recipe(&recipe).file("once.h", "#pragma once\n#define INNER\n");
    trial.file("all.h", header).file("s.c", source).stamped(&["h.pch"]).needs("clang")
}

fn clang(recipe: &str) -> Trial {
    Trial::recipe(recipe)
        .file("m.c", "#include \"h.h\"\nint v = V;\nint main(void) { return 0; }\n")
        .file("i/h.h", "#define V 1\n")
        .builds(&["make -i"])
        .fix("echo '#define V 2' > i/h.h; touch ok.c; rm -f out")
        .needs("clang")
}

trials! {
    cpath: surroundings(&[
        "env CPATH=p1 make", "env CPATH=p2 make", "env CPATH=p1:p2 make", "env CPATH=:p1 make"]);
    asking_macros: Trial::recipe(
        "gcc -c q.c; gcc '-DCOND=__has_include(\"x.h\")' -c c.c; gcc '-DQ(x)=__has_include(x)' -c d.c
        gcc -include q.h -c e.c; gcc -imacros i/r.h -c f.c; g++ -std=c++20 -c q.cc; gcc -c g.c
        nm *.o")
        .file("q.h", "#define HAVE(x) __has_include(x)\n#define ALSO HAVE\n#define X \"x.h\"\n")
        .file("i/r.h", "#define ASK __has_include(\"x.h\")\n")
        .file("q.c", "#include \"q.h\"\n#if HAVE(<sys/quota.h>) && ALSO ( X )\nint y;\n#endif\nint n;\n")
        .file("c.c", "#if COND\nint y;\n#endif\nint n;\n")
        .file("d.c", "#if Q(\"x.h\")\nint y;\n#endif\nint n;\n")
        .file("e.c", "#if HAVE(X)\nint y;\n#endif\nint n;\n")
        .file("f.c", "#if ASK\nint y;\n#endif\nint n;\n")
        .file("g.c", "#include \"i/r.h\"\n#define H(d) __has_include(<d/r.h>)\n#if H(i) || ASK\nint y;\n#endif\nint n;\n")
        .file("q.cc", "#include \"q.h\"\n#if HAVE(<sys/quota.h>) && HAVE(\"x.h\")\nint y;\n#endif\nint n;\n")
        .file("x.h", "\n")
        .builds(&["make -i", "make -i"])
        .fix("rm -f x.h *.o");
    cpath_missing: surroundings(&["make", "env CPATH=nowhere make", "env CPATH=p1 make"]);
    cpath_of_mesh: surroundings(&["make"]).set("CPATH", "p1");
    include_paths: surroundings(&["env C_INCLUDE_PATH=p2 CPLUS_INCLUDE_PATH=p1 make"]);
    library_path: surroundings(&[
        "make lib", "make prog", "env LIBRARY_PATH=lib1 make prog", "env LIBRARY_PATH=lib2 make prog"])
        .except(&[Local("does not exist")]);
    run_path: surroundings(&["make lib", "env LD_RUN_PATH=/x/y LIBRARY_PATH=lib2 make prog"]);
    dependencies_output: surroundings(&["env CPATH=p1 DEPENDENCIES_OUTPUT=dep.out make"])
        .except(&[NoThunks, Local("it appended to")]);
    sun_dependencies: surroundings(&["make"]).set("CPATH", "p1").set("SUNPRO_DEPENDENCIES", "sun.out")
        .except(&[NoThunks, Local("it appended to")]);
    no_temporary_directory: surroundings(&["env CPATH=p1 TMPDIR=/nonexistent make"]);
    wrapped_assembler: surroundings(&["env CPATH=p1 COMPILER_PATH=bin make"]).except(&[NoThunks, Watched]);
    wrapped_by_path: Trial::recipe("PATH=$$PWD/bin:$$PATH gcc -c bad.c; gcc -c ok.c -o out")
        .file("bin/gcc", "#!/bin/sh\necho wrapped >&2\nexec /usr/bin/gcc \"$@\"\n");
    wrong_prefix: surroundings(&["env CPATH=p1 GCC_EXEC_PREFIX=/nope/ make"])
        .except(&[NoThunks, WatchedWithoutReuse]);
    epoch: surroundings(&["env CPATH=p1 SOURCE_DATE_EPOCH=5 make"]);
    language: surroundings(&["env CPATH=p1 LANG=de_DE.UTF-8 LC_ALL= make", "env LC_ALL=C make -k"]);
    preloaded: surroundings(&["env CPATH=p1 LD_PRELOAD=libm.so.6 make"]);
    memory_perturbed: surroundings(&["env CPATH=p1 MALLOC_PERTURB_=3 make"]);

    umask_narrow: files("umask 077; gcc -c f.c -o u77.o; gcc m.c -o u77");
    umask_wide: files("umask 002; gcc -c f.c -o u02.o; ar rc u02.a u02.o; gcc bad.c");
    umask_none: files("umask 0; gcc -MMD -c f.c -o u0.o; gcc m.c -o u0");
    umask_all: files("umask 777; gcc -c f.c -o u777.o; true").except(&[NoThunks, Local("umask denies")]);
    over_hard_link: files("gcc -c f.c -o hl.o; ln hl.o hl2.o; gcc -DX -O2 -c f.c -o hl.o");
    failure_over_hard_link: files("gcc -c f.c -o hl.o; ln hl.o hl2.o; gcc -c bad.c -o hl.o");
    through_link: files("gcc -c f.c -o real/x.o; ln -s real/x.o sl.o; gcc -O2 -c f.c -o sl.o")
        .except(&[Local("is not a regular file")]);
    failure_through_link: files("gcc -c f.c -o real/x.o; ln -s real/x.o sl.o; gcc -c bad.c -o sl.o")
        .except(&[Local("is not a regular file")]);
    through_dangling_link: files("ln -s real/none.o dang.o; gcc -c f.c -o dang.o")
        .except(&[Local("is not a regular file")]);
    source_is_link: files("ln -s f.c linked.c; gcc -g -MMD -c linked.c");
    directory_is_link: files("ln -s real rl; gcc -g -c f.c -o rl/viadir.o");
    over_read_only: files("gcc -c f.c -o ro.o; chmod 444 ro.o; gcc -O3 -c f.c -o ro.o");
    failure_over_read_only: files("gcc -c f.c -o ro.o; chmod 444 ro.o; gcc -c bad.c -o ro.o");
    program_over_linked: files("gcc m.c -o prog; ln -f prog prog2; chmod 700 prog; gcc -O2 m.c -o prog");
    over_other_mode: files("gcc -c f.c -o mode.o; chmod 600 mode.o; gcc -O2 -c f.c -o mode.o");
    over_executable: files("gcc -c f.c -o exe.o; chmod 755 exe.o; gcc -O2 -c f.c -o exe.o");
    to_pipe: files("rm -f ff; mkfifo ff; (cat ff > fifo.out & gcc -S f.c -o ff; wait)")
        .except(&[NoThunks, Local("is not a regular file")]);
    through_parent: files("mkdir -p dd; gcc -c f.c -o dd/../dd/./n.o");
    over_open_for_appending: files("echo old > a.i; exec 4>>a.i; gcc -E f.c -o a.i; echo app >&4");
    over_open_for_reading: files("echo old > a.s; exec 3<a.s;  gcc -S f.c -o a.s; cat <&3 > read");
    dependencies_over_open: files("exec 6<>d.d; gcc -MMD -MF d.d -c f.c; cat <&6; echo x >&6; cat d.d");
    no_such_directory: files("gcc -c f.c -o nowhere/n.o || echo NOT > out")
        .except(&[NoThunks, Local("does not exist")]);
    directory_in_the_way: files("mkdir -p way.o; gcc -c f.c -o way.o || echo NOT > out")
        .except(&[NoThunks, Local("is not a regular file")]);
    archive_over_linked: files(
        "gcc -c f.c -o a.o; ar rc al.a a.o; ln -f al.a al2.a; gcc -O2 -c f.c -o b.o; ar rc al.a b.o");
    archive_fails_over_old: files("gcc -c f.c -o a.o; ar rc al.a a.o; ar rc al.a bad.o")
        .except(&[Local("does not exist")]);
    strip_of_linked: files("gcc -g -c f.c -o st.o; ln st.o st2.o; strip st.o");
    objcopy: files(
        "gcc -g -shared f.c -o f.so; ln f.so g.so; objcopy --only-keep-debug f.so f.dbg
         objcopy -S --add-gnu-debuglink=f.dbg f.so; objcopy -O binary f.so f.bin; : > empty.o
         objcopy -I binary -O elf64-x86-64 $$PWD/f.c text.o; objcopy -g text.o empty.o
         objcopy ok.c text.o || echo NOT > out");
    dependencies_over_linked: files(
        "gcc -MMD -MF hd.d -c f.c -o hd.o; ln -f hd.d hd2.d; gcc -MMD -MF hd.d -O2 -c f.c -o hd.o; \
         mv hd.d hd3.d");
    partition_none: Trial::recipe(
        "gcc -frandom-seed=1 -O2 -flto -flto-partition=none m.c g.c -o prog\n./prog; echo $$? > out")
        .file("m.c", "int g(int);\nint main(void) { return g(3); }\n")
        .file("g.c", "int g(int x) { return x * 2; }\n").fix("touch ok.c");
    archive_of_bitcode: files(
        "clang -flto -c f.c\nar rcs f.a f.o\nar rcS u.a f.o\nranlib u.a\nnm f.o f.a > out").needs("clang");
    archive_of_bitcode_by_two_families: files(
        "clang -flto -c f.c\ngcc -c m.c\nllvm-ar rcS u.a f.o\nllvm-ar rS u.a m.o\nranlib u.a").needs("llvm-ar");
    thin_archive_with_plugin: files("gcc -c f.c m.c\ngcc-ar rcT f.a f.o\ngcc m.o f.a -Wl,-u,f -o u")
        .except(&[WatchedWithoutReuse]);
    indirect_library_in_library_path: files(
        "gcc -shared f.c -o real/libf.so\ngcc -shared -xc /dev/null -Wl,--no-as-needed -Lreal -lf -o u.so\n\
         LD_LIBRARY_PATH=real gcc m.c -Wl,--no-as-needed ./u.so -o u").except(&[Local("configure probe")]);
    indirect_library_beside_a_link: files(
        "gcc -shared f.c -o libf.so\n\
         gcc -shared -xc /dev/null -Wl,--no-as-needed,-rpath,'$$ORIGIN' -L. -lf -o real/libu.so\n\
         ln -sf real/libu.so u.so; gcc m.c -Wl,--no-as-needed ./u.so -o u")
        .except(&[Local("configure probe")]);
    preprocessed_fortran: files(
        "echo end > real/p.f90; gfortran -cpp -E $$PWD/real/p.f90 -o u.f90\ngfortran -fpreprocessed -c u.f90")
        .needs("gfortran");
    options_in_fortran: files(
        "echo 'use iso_fortran_env; print *, compiler_options(); end' > u.f90; gfortran -c u.f90")
        .needs("gfortran").except(&[NoThunks, WatchedWithoutReuse]);
    log_by_variable: files("CC_PRINT_HEADERS=1 CC_PRINT_HEADERS_FILE=out clang -include stddef.h -c f.c")
        .needs("clang").except(&[NoThunks, Local("it appended to")]);
    relative_sysroot: files(
        "gcc --sysroot=real -MD -c has.c\nclang --sysroot real -c has.c -o u.o").needs("clang")
        .file("has.c", "#if __has_include(<z.h>)\n#include <z.h>\n#endif\n")
        .file("real/usr/include/z.h", "int z;\n");
    relative_library_path: files(
        "mkdir -p real/$$(gcc -dumpmachine); gcc -c f.c; ar rcs real/$$(gcc -dumpmachine)/libm.a f.o\n\
         LIBRARY_PATH=real gcc m.c -Wl,-u,f -lm -o u");
    name_beside_linker_script: files(
        "gcc -c f.c; gcc -O2 -c f.c -o real/f.o; echo 'INPUT(f.o)' > real/libs.so\ngcc m.c -Lreal -ls -o u");
    file_as_directory_of_headers: files("gcc -Im.c -c f.c").except(&[NoThunks, Watched]);
    variable_of_another_target: files("MACOSX_DEPLOYMENT_TARGET=10.9 clang --target=x86_64-apple-darwin -c f.c")
        .needs("clang").except(&[NoThunks, Watched]);
    directory_of_bazel: files("cd real; PWD=/proc/self/cwd gcc -g -c ../f.c").except(&[NoThunks, Watched]);
    tools_of_target_in_path: files(
        "ln -sf /usr/bin/ld.gold real/x86_64-sdk-linux-gnu-ld\n\
         PATH=$$PWD/real:$$PATH clang --target=x86_64-sdk-linux-gnu -nostdlib -shared -fPIC f.c -o u")
        .needs("clang").needs("ld.gold");
    relative_and_included_specs: files(
        "printf '%%include <%s/inner>\\n' $$PWD > outer\ngcc -specs=inner -c f.c\ngcc -specs=$$PWD/outer -c m.c")
        .file("inner", "*cc1:\n+ -fstack-usage\n").except(&[NoThunks, Watched]);
    specs_that_appear: files(
        "rm -rf y opt flag; echo \"%include_noerr <$$PWD/opt>\" > sp; echo \"*cc1:\\n+ %:if-exists-then-else($$PWD/flag -O2 -O0)\" > test\n\
         for i in 1 2; do gcc -B$$PWD/y -c f.c -o b$$i.o; gcc -specs=$$PWD/sp -c f.c -o i$$i.o; gcc -specs=$$PWD/test -c f.c -o t$$i.o; \
         mkdir -p y; cp fast y/specs; cp fast opt; touch flag; done\n\
         LIBRARY_PATH=$$PWD/y gcc -c f.c; LIBRARY_PATH=y gcc -c m.c")
        .file("fast", "*cc1:\n+ -O2\n\n").except(&[Watched]);
    specs_that_test_a_file_for_the_linker: files(
        "rm -f flag; echo \"*link:\\n+ %:if-exists-then-else($$PWD/flag -s -x)\" > test; gcc -c m.c f.c\n\
         for i in 1 2; do gcc -specs=$$PWD/test m.o f.o -o p$$i; touch flag; done")
        .except(&[Watched]);
    another_compiler_proper: Trial::makefile("
m.o: m.c variant
    mkdir -p sdk/bin; test -e sdk/bin/gcc || { cat `command -v gcc` > sdk/bin/gcc; chmod +x sdk/bin/gcc; }
    real=`gcc -print-prog-name=cc1`; own=sdk$${real#/usr}; mkdir -p $${own%/*}; perl -pe \"s/__ATOMIC_RELAXED/`cat variant`/\" $$real > $$own; chmod +x $$own
    sdk/bin/gcc -c m.c
").file("variant", "__ATOMIC_RELAXED").file("old.h", "int old;\n").file("new.h", "int new;\n")
        .file("m.c", "#ifdef __ATOMIC_RELAXED\n#define NAME old.h\n#else\n#define NAME new.h\n#endif\n\
            #define TEXT(x) #x\n#define FILE(x) TEXT(x)\n#if __has_include(FILE(NAME))\n#include FILE(NAME)\n#endif\n")
        .fix("echo __ATOMIC_RENAMED > variant").except(&[Watched]);
    names_of_extra_outputs: files(
        "gcc -fsyntax-only -MMD f.c; gcc -fsyntax-only -fstack-usage f.c; gcc -fsyntax-only -save-temps m.c\n\
         clang -MMD m.c; clang -S -g -gsplit-dwarf f.c; clang -save-temps -flto -c f.c").needs("clang")
        .except(&[NoThunks, Watched, Local("names extra outputs")]);
    once_of_other_times: Trial::makefile("
m.o: m.c
    touch -d 2020-01-01 a/all.h; touch -d 2021-01-01 b/all.h
    gcc -c m.c
    nm m.o
").file("m.c", "#include \"a/all.h\"\n#include \"b/all.h\"\n")
        .file("a/all.h", "#pragma once\nint a;\n").file("b/all.h", "#pragma once\nint a;\n")
        .fix("echo '#pragma once' > b/all.h; touch m.c").except(&[Local("have the same content")]);
    once_by_macro: Trial::makefile("
m.o: m.c
    touch -d 2020-01-01 a/all.h; touch -d 2021-01-01 b/all.h
    gcc -c m.c
    nm m.o
").file("m.c", "#define PRAGMA(x) _Pragma(#x)\n#include \"a/all.h\"\n#include \"b/all.h\"\n")
        .file("a/all.h", "PRAGMA(once)\nint a;\n").file("b/all.h", "PRAGMA(once)\nint a;\n")
        .fix("echo 'PRAGMA(once)' > b/all.h; touch m.c").except(&[Local("have the same content")]);
    several_sources_one_bad: Trial::recipe("gcc -c ok.c bad.c main.c; ls *.o > out");
    failure_with_dependencies: Trial::recipe("gcc -MMD -c bad.c; ls *.d > out; true");
    failure_with_listing: Trial::recipe("gcc -Wa,-al=list -c bad.c; gcc -Wa,-al=list -c ok.c; touch out").stamped(&["list"]);
    many_failures: Trial::recipe("for i in 1 2 3 4 5 6 7 8 9; do gcc -DI=$$i -c bad.c; done; touch out");
    same_output_twice: Trial::recipe("gcc -c ok.c -o x.o; gcc -c bad.c -o x.o; ls > out");

    precompiled: Trial::recipe(
        "gcc -Wall all.h; gcc -Wall -MMD -c user.c; gcc -Wall -O2 -Winvalid-pch -c user.c -o other.o
        mv all.h h/all.h; gcc -Ih -Wall -c user.c -o moved.o; gcc -Wall -c user.c -o alone.o; touch out")
        .file("all.h", "#include \"k.h\"\nstatic int g(int x) { int unused; return x; }\n")
        .file("k.h", "void old(void) __attribute__((deprecated));\n")
        .file("h/k.h", "\n")
        .file("user.c", "#include \"all.h\"\nint f(void) { old(); return g(1); }\n")
        .fix("mv h/all.h .; echo 'int added;' >> k.h; rm out; touch ok.c")
        .stamped(&["all.h.gch"]);
    more_files: Trial::recipe(
        "gcc -save-temps -Wall -MMD -c warned.c -o d/w.o; gcc -save-temps=cwd -c bad.c -o d/b.o
        gcc -fdiagnostics-format=json -Wall -c warned.c; gcc -fdiagnostics-format=json -c bad.c
        gcc -dumpbase x -c ok.c -o out; gcc -dM -E ok.c | wc -l")
        .file("d/README", "").builds(&["make -i"]);
    clang_fails: clang("clang -c bad.c || echo NOT > out").except(&[OnlyFailures]);
    clang_warns: clang("clang -Wall -Wextra -c warned.c 2>&1 | grep -c warning > out");
    clang_database: clang("clang -Ii -MMD -MJ cdb.json -c m.c -o m.o; cat cdb.json > out");
    clang_split: clang("clang -Ii -g -gsplit-dwarf -c m.c -o m.o; ls *.dwo > out");
    clang_more_files: clang("clang -save-temps=obj -Ii -c m.c -o i/m.o; clang -save-temps -c bad.c; \
        clang -Ii -Xclang -target-feature -Xclang +avx -c m.c -o out");
    clang_trace: clang("clang -Ii -ftime-trace -c m.c -o m.o; ls m.json > out")
        .stamped(&["m.json"]);
    clang_llvm: clang("clang -Ii -emit-llvm -c m.c -o m.bc; clang -Ii -emit-llvm -S m.c -o m.ll; \
        clang -c m.ll -o out.o; clang m.bc -o prog; ./prog && touch out").except(&[Watched]);
    clang_analyses: clang("clang --analyze -Ii m.c warned.c; clang -Ii -fsyntax-only m.c && touch out")
        .except(&[Watched]);
    clang_pch: clang("touch -d 2010-01-01 i/h.h; clang -x c-header i/h.h -o h.pch; clang -include-pch h.pch -c ok.c -o out; \
        clang -O2 -include-pch h.pch -c ok.c -o other.o; touch -d 2020-02-02 i/h.h; clang -include-pch h.pch -MD -c ok.c; \
        clang -Ii i/h.h -o i/h.h.pch; clang -Wall -include i/h.h -c warned.c; rm i/h.h.pch")
        .stamped(&["h.pch"]).except(&[Watched, NoThunks]);
    clang_pch_state: state_in_header("").except(&[Watched, NoThunks]);
    clang_pch_state_without_times: state_in_header("-Xclang -fno-pch-timestamp");
    clang_unknown_option: clang("clang -Wfoo -c ok.c; clang --no-such -c ok.c; echo $$? > out")
        .except(&[WatchedWithoutReuse]);
    header_on_standard_input: Trial::recipe("echo 'int k;' | gcc -c ok.c -include /dev/stdin; nm ok.o > out")
        .except(&[Local("reads /dev/stdin")]);
    killed_by_a_limit: Trial::recipe("(ulimit -f 0; gcc -c ok.c 2> /dev/null); echo $$? > out")
        .except(&[NoThunks, Local("resource limits")]);
    killed_by_timeout: Trial::script("
echo old > long.o
echo \"int t$(date +%s%N);\" >> long.c
timeout 0.2 gcc -O3 -c long.c; echo $?
sleep 1
cat long.o
").file("long.c", &sums(400)).fix("true").stamped(&["long.c"]).except(&[NoThunks]);
    coverage_of_a_program: Trial::recipe("gcc --coverage main.c -o main; gcc --coverage main.c -o out; ls *.gcno")
        .stamped(&["main", "main.gcno", "out", "out-main.gcno"]);
    stack_usage: Trial::recipe("gcc -fstack-usage -c ok.c; [ ok.su -nt ok.o ]; echo $$? > out");
}

/// Returns a source with this many functions, each of which takes some milliseconds to compile.
fn sums(count: u32) -> String {
    let sum = |n| {
        format!("int f{n}(int *a, int n) {{ int s = 0; while (n--) s += a[n] * {n}; return s; }}\n")
    };
    (0..count).map(sum).collect()
}
