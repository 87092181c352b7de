import type { Cancel, Clock } from '../../../lib/os/clock.ts'
import { parseHostPort } from '../../../lib/os/sockets.ts'
import { messageOf } from '../../../lib/pure/error-message.ts'
import type { Logger } from '../../../lib/pure/logger.ts'
import type { Links } from '../links/links.ts'

const RETRY_MS = 2_000

export interface FeedPortOptions {
  readonly links: Pick<Links, 'listen' | 'stopListening'>
  /** `host:port` or `:port` */
  readonly listen: string
  readonly clock: Clock
  readonly logger: Logger
}

/** Keeps the port for children open. If it is taken, the host serves all the same, and tries again. */
export function openFeedPort({ links, listen, clock, logger }: FeedPortOptions): Cancel {
  let cancelRetry: Cancel = () => {}
  let isWanted = true
  let lastProblem = ''
  const attempt = async (): Promise<void> => {
    try {
      await links.listen(parseHostPort(listen) ?? { host: '', port: 0 })
      if (isWanted) logger.info({ listen }, 'accepting edges')
      else links.stopListening()
    } catch (error) {
      const problem = messageOf(error)
      const advice = 'free that address, or change the setting tree.listen'
      if (problem !== lastProblem)
        logger.error({ listen }, `cannot feed edges: ${problem}; ${advice}`)
      lastProblem = problem
      if (isWanted) cancelRetry = clock.after(RETRY_MS, () => void attempt())
    }
  }
  void attempt()
  return () => {
    isWanted = false
    cancelRetry()
    links.stopListening()
  }
}
