/**
 * Process of the load generator. Receives one job at a time over IPC, runs it and returns the
 * result.
 */

import { setTimeout as sleep } from 'node:timers/promises'
import { othersShare, processesUs, readCpu } from '../host.ts'
import { GrpcLoop, GrpcStreamLoop } from './grpc-loop.ts'
import { HttpLoop, PipelineLoop } from './http-loop.ts'
import { REQUEST_BYTES_MAX } from './http2-frames.ts'
import type { Job, JobResult, Reply } from './job.ts'
import { Requests } from './requests.ts'
import { percentile, Tally } from './tally.ts'

/** How long to wait for open requests after the measured time. */
const DRAIN_MS = 10_000
/** Time limit for writing each key once. */
const FILL_MS = 600_000
/**
 * Number of connections if clients share them. Each further one would cost etcd two goroutines, and
 * fewer requests would share a system call.
 */
const SHARED_CONNECTIONS_MAX = 4
/** Above this value size, gRPC requests go through Node's HTTP/2, which does flow control. */
const GRPC_LEAN_BYTES_MAX = 8_192
/** Upper bound for the bytes of a request besides its value: frames, headers, key. */
const GRPC_OVERHEAD_BYTES = 200

interface Loop {
  start(): void
  close(): void
}

process.on('message', (job: Job) => {
  run(job).then(
    result => reply({ kind: 'result', result }),
    (error: unknown) => reply({ kind: 'failed', reason: String(error) }),
  )
})
process.on('disconnect', () => process.exit(0))
// Ctrl-C reaches the whole process group, but the benchmark decides when this process exits.
process.on('SIGINT', () => undefined)

function reply(message: Reply): void {
  process.send?.(message)
}

async function run(job: Job): Promise<JobResult> {
  const once = job.extent.kind === 'each-key-once'
  const tally = new Tally(job.keys, once ? job.keys : Number.POSITIVE_INFINITY)
  const loops = buildLoops(job, tally)
  if (job.ratePerSecond !== undefined) tally.pace(job.ratePerSecond)
  for (const loop of loops) loop.start()
  if (job.extent.kind === 'timed') await sleep(job.extent.warmUpMs)

  const startedAtMs = performance.now()
  const client = process.cpuUsage()
  const before = readCpu(job.serverPids)
  tally.measure()
  if (job.extent.kind === 'timed') await sleep(job.extent.measureMs)
  else await Promise.race([tally.idle(), sleep(FILL_MS, undefined, { ref: false })])
  tally.stop()
  const seconds = (performance.now() - startedAtMs) / 1000
  const after = readCpu(job.serverPids)
  const used = process.cpuUsage(client)
  const clientCpuUs = used.user + used.system
  const serverCpuUs = processesUs(before, after)

  await Promise.race([tally.idle(), sleep(DRAIN_MS, undefined, { ref: false })])
  for (const loop of loops) loop.close()
  const sorted = tally.sortedLatenciesMs()
  return {
    operations: tally.operations,
    errors: tally.errors,
    firstError: tally.firstError,
    seconds,
    p50Ms: percentile(sorted, 0.5),
    p99Ms: percentile(sorted, 0.99),
    maxMs: percentile(sorted, 1),
    longestWaitMs: Math.max(tally.longestWaitMs, tally.inFlight > 0 ? DRAIN_MS : 0),
    unanswered: tally.inFlight,
    gapMs: tally.gapMs,
    serverCpuUs,
    clientCpuUs,
    othersShare: othersShare(before, after, serverCpuUs + clientCpuUs),
  }
}

function buildLoops(job: Job, tally: Tally): Loop[] {
  const { dialect, endpoint, concurrency, localAddresses, endpoints } = job
  const common = { endpoint, tally, requests: new Requests(job) }
  if (job.pipelined) {
    const connections = Math.min(concurrency, SHARED_CONNECTIONS_MAX)
    return Array.from({ length: connections }, (_, at) => {
      return new PipelineLoop({ ...common, inFlight: shareOf(concurrency, connections, at) })
    })
  }
  if (dialect !== 'etcd-grpc') {
    return Array.from({ length: concurrency }, (_, at) => {
      return new HttpLoop({
        ...common,
        endpoint: endpoints?.[at % endpoints.length] ?? endpoint,
        localAddress: localAddresses?.[at % localAddresses.length],
      })
    })
  }
  const Kind = job.valueBytes > GRPC_LEAN_BYTES_MAX ? GrpcStreamLoop : GrpcLoop
  const connections = grpcConnections(job)
  const methods = job.load === 'mixed' ? [0, 1] : [common.requests.at(0).method]
  return Array.from({ length: connections }, (_, at) => {
    return new Kind({ ...common, methods, streams: shareOf(concurrency, connections, at) })
  })
}

/**
 * Requests in flight of connection `at`. The first connections take one more if the number does not
 * divide evenly.
 */
function shareOf(concurrency: number, connections: number, at: number): number {
  return Math.ceil((concurrency - at) / connections)
}

/**
 * Enough connections that none has more bytes in flight than the server's initial flow-control
 * window, because `GrpcLoop` does not implement flow control.
 */
function grpcConnections({ concurrency, valueBytes, connectionEach }: Job): number {
  if (connectionEach) return concurrency
  const few = Math.min(concurrency, SHARED_CONNECTIONS_MAX)
  if (valueBytes > GRPC_LEAN_BYTES_MAX) return few
  const streamsMax = Math.floor(REQUEST_BYTES_MAX / (valueBytes + GRPC_OVERHEAD_BYTES))
  return Math.max(few, Math.ceil(concurrency / streamsMax))
}
