//! Public items of earlier releases, as adapters.

/// The files named `stat` in `/proc`. [`crate::proc`] replaces this module.
pub mod proc_stat {
    pub use mesh_watch::proc::CoreTicks;
    use mesh_watch::proc::Stat;

    /// Fields of proc_pid_stat(5).
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct ProcessStat {
        /// True if it runs, or waits for a core.
        pub is_runnable: bool,
        /// Id of its parent.
        pub parent: u32,
        /// Id of its session.
        pub session: u32,
        /// Its time in user mode, in clock ticks.
        pub user_ticks: u64,
        /// Core on which it ran last.
        pub core: usize,
    }

    impl ProcessStat {
        /// Reads the file of a process or a thread.
        pub fn read(path: &str) -> Option<Self> {
            let stat = Stat::read(path)?;
            let Stat { parent, session, user_ticks, core, .. } = stat;
            Some(Self { is_runnable: stat.is_runnable(), parent, session, user_ticks, core })
        }
    }
}
