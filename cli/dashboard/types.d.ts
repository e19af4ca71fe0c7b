// The answers of `mesh dashboard`. docs/reference/watch.md describes the pool.

interface Pool {
  complete: boolean;
  members: Member[];
  omitted_members: number;
  requesters: { mark: number; name: string; cores: number; waiting: number }[];
  steps: OpenStep[];
  saved_ms: number;
  warnings: string[];
}

interface Member {
  peer: string;
  name: string;
  role: string;
  state: "working" | "idle" | "resting" | "away" | "unknown";
  reason: string | null;
  slots: number;
  busy: [mark: number, cores: number][];
  waiting: number;
  received_per_s: number;
  sent_per_s: number;
  credit: { given_ms: number; given_daily_ms: number; used_ms: number; partial: boolean } | null;
}

interface OpenStep {
  text: string;
  mark: number;
  stage: "waits" | "leased" | "runs" | "returns";
  member: string | null;
  reason: string | null;
  age_s: number;
}

interface Build {
  id: string;
  command: string;
  directory: string;
  at_ms: number;
  state: "running" | "succeeded" | "failed" | "interrupted";
  end: (Totals & { code: number | null; notes: string[] }) | null;
  totals: Totals | null;
}

interface Totals {
  elapsed_ms: number;
  run: number;
  elsewhere: number;
  reused: number;
  local: number;
  saved_ms: number | null;
  saved_is_lower_bound: boolean;
  work_ms: number;
  time_ms: Record<string, number>;
}

/** A run. Times are in microseconds since the start of the build. */
type Step = [begin: number, end: number, machine: number, row: number, text: string, failure: string | null];

interface Timeline {
  build: Build;
  machines: { name: string; rows: number }[];
  steps: Step[];
  abandoned: Step[];
  cached: string[];
  critical: number[];
}

interface TeamUse {
  members: number;
  reused: number;
  executed: number;
  local_count: number;
  misses: { text: string; count: number }[];
  oldest_copy_days: number | null;
}
