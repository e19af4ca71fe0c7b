//! The tools of LLVM, cross compilers, and compilers without a model.

use mesh_tests::Trial;

use super::trials;

/// Runs commands that all must succeed, with the files of a fresh project.
fn script(text: &str) -> Trial {
    Trial::script(&format!("set -e; test ! -e done || exit 0\n{text}\ntouch done")).times_vary()
}

trials! {
    archives_of_llvm: script(
        "clang -flto=thin -c ok.c main.c; llvm-ar qc a.a ok.o; chmod 600 a.a; llvm-ranlib a.a
         llvm-ar rcS b.a ok.o; llvm-ranlib b.a; ln b.a old.a; llvm-ar ru b.a main.o; llvm-ar t b.a
         llvm-ar rcT thin.a main.o; llvm-nm b.a thin.a; ld.lld -e main thin.a a.a -o out")
        .needs("clang").needs("llvm-ar").needs("ld.lld");
    copies_of_llvm: script(
        "gcc -g main.c -o p; chmod 750 p; llvm-objcopy --only-keep-debug p p.debug; ln p old; llvm-strip p
         llvm-objcopy --add-gnu-debuglink=p.debug p; llvm-objcopy -O binary p p.bin; llvm-size p
         umask 077; llvm-strip old -o private; llvm-strip old; ./p").needs("llvm-strip");
    firmware: script(
        "c='avr-gcc -mmcu=atmega328p -Os -mrelax'; $c -g -MMD -Wa,-adhlns=hello.lst -c hello.c; $c -c ok.c
         avr-gcc-ar rcsD ok.a ok.o; $c hello.o ok.a -Wl,-Map=map,--gc-sections -o p.elf
         avr-objcopy -O ihex -R .eeprom p.elf p.hex; avr-size p.elf").needs("avr-gcc").stamped(&["hello.lst"]);
    programs_for_windows: script(
        "c='x86_64-w64-mingw32-gcc-posix -Wl,--no-insert-timestamp'; $c -c ok.c main.c
         $c -shared ok.o -o ok.dll -Wl,--out-implib,libok.dll.a; $c main.o
         $c main.o -Wl,-u,pthread_self -lpthread -L. -lok -o p").needs("x86_64-w64-mingw32-gcc-posix");
    any_target: script(
        "ln -s \"$(command -v gcc)\" new-vendor-gcc; cp /bin/echo test-size
         ./new-vendor-gcc -c ok.c; ./test-size ok.c");
    links_without_a_system: script(
        "clang --target=armv7m-none-eabi -nostdlib -Wl,-e,main main.c -o arm
         clang --target=wasm32 -nostdlib -Wl,--no-entry,--export-all main.c -o p.wasm")
        .needs("clang").needs("ld.lld");
    link_of_qmake: script("clang -c main.c; clang++ -ccc-gcc-name g++ -Wl,-O1 main.o -o p").needs("clang");
    header_without_times: script(
        "echo '#include <stdio.h>' > h.h; touch h.c; c='clang -Xclang -fno-pch-timestamp -Xclang -include -Xclang h.h'
         $c -fpch-instantiate-templates -Xclang -emit-pch -x c-header -MD -c h.c -o h.pch
         $c -Xclang -include-pch -Xclang h.pch -c hello.c").needs("clang");
    unknown_compiler: script("tcc -c ok.c; cp ok.c copy.o; wc -c ok.c > size.o").needs("tcc")
        .except(&[NoThunks, Local("unknown compiler tcc")]);
}
