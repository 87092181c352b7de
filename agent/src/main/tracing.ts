import type { Config } from '../config/config.ts'
import type { Tracer } from '../ops/tracing/tracer.ts'
import type { AgentContext, AgentNode } from './agent-node.ts'

/** Null without `tracing.endpoint`. */
export async function startTracing(
  { tracing, clusterName, nodeId }: Config,
  { logger }: AgentContext,
  { storage }: AgentNode,
): Promise<Tracer | null> {
  if (tracing === undefined) return null
  const { endpoint, perSecondMax } = tracing
  const { SpanExporter } = await import('../ops/tracing/exporter.ts')
  const { Tracer } = await import('../ops/tracing/tracer.ts')
  const tracer = new Tracer(new SpanExporter(endpoint, clusterName, logger), nodeId, perSecondMax)
  tracer.observe(storage.log)
  return tracer
}
