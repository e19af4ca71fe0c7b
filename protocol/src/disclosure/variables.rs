//! The variables that cannot be credentials: known names, numbers and short words.

use std::collections::BTreeSet;
use std::sync::LazyLock;

/// Variables whose meaning is known, and is no credential. A name that ends in `*` stands for all that begin with it.
const KNOWN: [&str; 8] = [
    // Users, shells and the system.
    "BASH_FUNC_* BROWSER CONTAINER_NAME DEBIAN_FRONTEND DEBUGINFOD_URLS EDITOR GLIBC_TUNABLES GREP_COLOR* HOME HOSTNAME \
     HOSTTYPE INFOPATH LANG LANGUAGE LC_* LD_* LESS LESSCLOSE LESSOPEN LOADEDMODULES LOCALE_ARCHIVE LOGNAME LSCOLORS \
     LS_COLORS MACHTYPE MAIL MALLOC_* MANPAGER MANPATH MODULEPATH* NIX_PATH NIX_PROFILES OLDPWD OSTYPE PAGER PATH PS1 \
     PWD SHELL SUDO_USER TEMP TMP TMPDIR TZ USER USERNAME VISUAL WSLENV WSL_DISTRO_NAME _ _LMFILES_ which_declare \
     ALL_PROXY FTP_PROXY HTTPS_PROXY HTTP_PROXY NO_PROXY all_proxy ftp_proxy http_proxy https_proxy no_proxy",
    // Desktops and terminals.
    "COLORFGBG COLORTERM DBUS_SESSION_BUS_ADDRESS DESKTOP_SESSION DISPLAY GDK_* GDMSESSION GTK2_RC_FILES GTK_* QT_* \
     SSH_CLIENT SSH_CONNECTION TERM TERMINAL_EMULATOR TERMINFO* TERM_PROGRAM* TMUX WAYLAND_DISPLAY XAUTHORITY XCURSOR_* \
     XDG_CACHE_HOME XDG_CONFIG_* XDG_CURRENT_DESKTOP XDG_DATA_* XDG_MENU_PREFIX XDG_RUNTIME_DIR XDG_SEAT* XDG_SESSION_* \
     XDG_STATE_HOME XKB_* XMODIFIERS",
    // Compilers and build tools.
    "ACLOCAL_PATH ADDR2LINE AR ARFLAGS AS ASAN_OPTIONS BUILD CC CC_FOR_BUILD CFLAGS CLIPPY_* CMAKE_ARGS CMAKE_BUILD_* \
     CMAKE_GENERATOR CMAKE_PREFIX_PATH COMPILER_PATH CPATH CPLUS_INCLUDE_PATH CPP CPPFLAGS CTEST_* CXX CXXFILT CXXFLAGS \
     CXX_FOR_BUILD C_INCLUDE_PATH DEBUG_CFLAGS DEBUG_CPPFLAGS DEBUG_CXXFLAGS DEPENDENCIES_OUTPUT ELFEDIT FC FFLAGS GCC \
     GCC_* GPROF GXX HOST LD LDFLAGS LDLIBS LIBRARY_PATH LIBS LSAN_OPTIONS MAKEFLAGS MESON_ARGS MFLAGS NINJA_STATUS NM \
     OBJCOPY OBJDUMP PKG_CONFIG_* RANLIB READELF SIZE SOURCE_DATE_EPOCH STRINGS STRIP TARGET TSAN_OPTIONS UBSAN_OPTIONS \
     CONDA_BUILD_SYSROOT LLD_VERSION OBJCPLUS_INCLUDE_PATH OBJC_INCLUDE_PATH build_alias host_alias",
    // Languages and their libraries.
    "CARGO CARGO_BIN_* CARGO_BUILD_* CARGO_CFG_* CARGO_CRATE_NAME CARGO_ENCODED_RUSTFLAGS CARGO_HOME CARGO_MAKEFLAGS \
     CARGO_MANIFEST_* CARGO_PKG_* CARGO_TARGET_* CLASSPATH CONDA_DEFAULT_ENV CONDA_PROMPT_MODIFIER CONDA_TOOLCHAIN_* \
     COREPACK_NPM_REGISTRY CUDA_VISIBLE_DEVICES DJANGO_SETTINGS_MODULE GEM_HOME GEM_PATH GOBIN GOFLAGS GOMP_* GOPATH GOROOT \
     JAVA_HOME JAVA_VERSION KMP_* MAGICK_* MKL_* MPLBACKEND NEXTEST_* NODE_PATH NPY_* OMP_* OPENBLAS_* \
     OUT_DIR PERL5LIB PIP_FIND_LINKS PYENV_VERSION PYTEST_ADDOPTS PYTEST_CURRENT_TEST PYTEST_PLUGINS PYTHONBREAKPOINT \
     PYTHONHOME PYTHONIOENCODING PYTHONPATH PYTHONPYCACHEPREFIX PYTHONSTARTUP PYTHONUSERBASE PYTHONWARNINGS PYTHON_SHA256 \
     RUSTC RUSTC_* RUSTDOC RUSTDOCFLAGS RUSTFLAGS RUSTUP_HOME RUSTUP_TOOLCHAIN* RUST_LOG VIRTUAL_ENV*",
    // Other tools.
    "AWS_DEFAULT_REGION AWS_PROFILE AWS_REGION GIT_AUTHOR_* GIT_COMMITTER_* GIT_EDITOR GIT_PAGER HISTCONTROL HISTFILE \
     HISTTIMEFORMAT KUBECONFIG KUBERNETES_PORT* KUBERNETES_SERVICE_* LESS_TERMCAP_* LMOD_* PERL_MB_OPT PERL_MM_OPT \
     PULSE_SERVER SSH_ASKPASS TF_CLI_CONFIG_FILE TOX_OVERRIDE TOX_TESTENV_PASSENV _ModuleTable* __LMOD_*",
    // Jobs of CI and of Slurm.
    "BRANCH_NAME BUILD_ID BUILD_TAG BUILD_URL CI_COMMIT_* CI_JOB_NAME* CI_JOB_URL CI_MERGE_REQUEST_* CI_PIPELINE_* \
     CI_PROJECT_* CI_REGISTRY CI_REGISTRY_IMAGE CI_RUNNER_* CI_SERVER_* GITHUB_ACTION* GITHUB_ACTOR* GITHUB_API_URL \
     GITHUB_BASE_REF GITHUB_EVENT_* GITHUB_GRAPHQL_URL GITHUB_HEAD_REF GITHUB_JOB GITHUB_REF* GITHUB_REPOSITORY* \
     GITHUB_SERVER_URL GITHUB_SHA GITHUB_TRIGGERING_ACTOR GITHUB_WORKFLOW* GIT_BRANCH GIT_COMMIT ImageOS ImageVersion \
     JOB_NAME RUNNER_ENVIRONMENT RUNNER_NAME RUNNER_TRACKING_ID SLURM_CLUSTER_NAME SLURM_JOB_* SLURM_NODELIST",
    // Actions of Bazel and Pants.
    "COVERAGE_DIR COVERAGE_MANIFEST COVERAGE_OUTPUT_FILE GTEST_* JAVA_RUNFILES PANTS_CACHE_KEY_* PYTHON_RUNFILES RUNFILES_* \
     TESTBRIDGE_* TEST_BINARY TEST_INFRASTRUCTURE_FAILURE_FILE TEST_LOGSPLITTER_OUTPUT_FILE TEST_NAME \
     TEST_PREMATURE_EXIT_FILE TEST_SHARD_* TEST_SRCDIR TEST_TARGET TEST_TMPDIR TEST_UNDECLARED_OUTPUTS_* \
     TEST_UNUSED_RUNFILES_LOG_FILE TEST_WARNINGS_OUTPUT_FILE TEST_WORKSPACE XML_OUTPUT_FILE",
    // mesh itself.
    "MESH MESH_BUILD_* MESH_COMPLETE_MODULES MESH_ENGINE MESH_HOME MESH_LOG MESH_NONCE MESH_PREFER MESH_PROJECT_ROOT \
     MESH_RUSTDOC MESH_SEND_ENV MESH_TESTS_* MESH_WARM",
];

/// Endings of names that declare a credential. A weak password is a short word too.
const DECLARING: &str = "KEY PASS PASSPHRASE PASSWD PASSWORD PW PWD SECRET TICKET TOKEN _PIN";

/// Values that switch something on or off.
const SWITCHES: [&str; 9] = ["", "0", "1", "false", "no", "off", "on", "true", "yes"];

/// Maximum number of digits in a number, and of letters in a word such as `development`.
const SHORT_CHARS_MAX: usize = 12;

/// Minimum length of a usual password, and of a text that does not occur in other data by chance.
const DISTINCT_BYTES_MIN: usize = 8;

/// The whole names of [`KNOWN`], and the beginnings.
static NAMES: LazyLock<(BTreeSet<&str>, Vec<&str>)> = LazyLock::new(|| {
    let all = || KNOWN.iter().flat_map(|list| list.split(' '));
    (all().collect(), all().filter_map(|it| it.strip_suffix('*')).collect())
});

/// Returns true if a variable cannot be a credential, whichever files exist.
pub fn is_harmless(name: &str, value: &str) -> bool {
    let (whole, beginnings) = &*NAMES;
    let is_known = || beginnings.iter().any(|it| name.starts_with(it));
    // Images of containers have the fingerprints of public keys there, and jobs of CI a private key.
    let is_fingerprint = |it: &str| it.len() == 40 && it.bytes().all(|it| it.is_ascii_hexdigit());
    whole.contains(name) && !has_login(value)
        || matches!(name, "GPG_KEY" | "GPG_KEYS") && value.split_whitespace().all(is_fingerprint)
        || (is_short(value) || is_known()) && !declares_credential(name, value)
}

/// Returns true if a variable says by itself that it is a credential. That only ever keeps one here.
pub fn declares_credential(name: &str, value: &str) -> bool {
    let name = name.to_ascii_uppercase();
    let is_switch = || SWITCHES.iter().any(|it| value.eq_ignore_ascii_case(it));
    DECLARING.split(' ').any(|it| name.ends_with(it)) && !is_switch() || has_login(value)
}

/// Returns true if a value does not occur in other data by chance, as a word such as `postgres` does.
pub(super) fn is_distinct(value: &str) -> bool {
    let is_word = value.bytes().all(|it| it.is_ascii_alphabetic()) && is_short(value);
    value.len() >= DISTINCT_BYTES_MIN && !is_word
}

/// Returns true for a number such as `3.14.1`, or a short word such as `x86_64` and `Production`.
fn is_short(value: &str) -> bool {
    let has_only = |is_of_kind: fn(&u8) -> bool, others: &[u8]| {
        value.bytes().all(|it| is_of_kind(&it) || others.contains(&it))
            && value.bytes().filter(is_of_kind).count() <= SHORT_CHARS_MAX
    };
    let is_word = || value.bytes().skip(1).all(|it| it.is_ascii_lowercase());
    value.len() < DISTINCT_BYTES_MIN && has_only(u8::is_ascii_alphanumeric, b"%+,-./:=_ ")
        || has_only(u8::is_ascii_digit, b"+,-.:")
        || has_only(u8::is_ascii_uppercase, b"")
        || has_only(u8::is_ascii_alphabetic, b"") && is_word()
}

/// Returns true if a text has an address with a password, as that of a proxy may, or with a token in place of a user.
fn has_login(text: &str) -> bool {
    let authorities = text.split("://").skip(1).filter_map(|it| it.split(['/', ' ']).next());
    authorities
        .filter_map(|it| it.rsplit_once('@'))
        .any(|(it, _)| it.contains(':') || !is_short(it))
}
