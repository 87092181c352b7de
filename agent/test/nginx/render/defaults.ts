/** The options of a rendering with `--prefix` and without further flags. */
import { RAISED_LIMITS } from '../../../src/nginx/config/raised-limits.ts'
import { parseCommandLine } from '../../../src/nginx/render/command-line.ts'
import { KEEPALIVE } from '../../../src/nginx/render/gather.ts'
import type { RenderOptions } from '../../../src/nginx/render/input.ts'

const line = parseCommandLine([])

export const DEFAULTS = {
  writeMode: 'proxy',
  workers: Number(line.workers),
  writeRate: null,
  writesInFlight: null,
  workerLimits: RAISED_LIMITS,
  keepalive: KEEPALIVE,
  forwardTimeoutMs: Number(line['forward-timeout']),
  agentWaitMs: Number(line['agent-wait']),
  accessLog: false,
  pageOrigins: [],
  tracing: false,
  modules: [],
  pageKb: 4,
  resolvers: [],
  resolveIpv6: false,
  addresses: new Map<string, string>(),
  edge: null,
  engine: 'njs',
} as const satisfies Partial<RenderOptions>
