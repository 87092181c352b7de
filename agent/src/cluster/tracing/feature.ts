/**
 * Starts the tracing feature, which sends OpenTelemetry traces of writes to a collector. It is off,
 * and its code is not loaded, unless `tracing.endpoint` is set. `tracer.ts` has the overview.
 */
import type { Feature } from '../../server/feature.ts'
import type { Tracer } from './tracer.ts'

export const TRACING: Feature<Tracer> = {
  routes: [],
  async start({ config: { tracing, clusterName, nodeId }, logger, log }) {
    if (tracing === undefined) return null
    const { endpoint, perSecondMax } = tracing
    const { SpanExporter } = await import('./exporter.ts')
    const { Tracer } = await import('./tracer.ts')
    const tracer = new Tracer(new SpanExporter(endpoint, clusterName, logger), nodeId, perSecondMax)
    tracer.observe(log)
    return tracer
  },
  close: tracer => tracer.flush(),
}
