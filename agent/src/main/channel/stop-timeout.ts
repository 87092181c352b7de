/** An agent exits this long after its signal, even if stopping hangs. Its site manager must not end by itself before that. */
export const STOP_TIMEOUT_MS = 1_800
