/**
 * Renders a site as the text of an nginx configuration, with a limit on the text's size.
 * `site show --nginx` prints that text. The leader also renders a site before it stores the site,
 * to check that limit. A large site is rendered in a worker thread, so that it does not delay
 * bans and health checks for seconds.
 */
import { hash } from 'node:crypto'
import { inJobThread } from '../../lib/os/job-thread.ts'
import { messageOf } from '../../lib/pure/error-message.ts'
import type { Config } from '../../platform/settings/config.ts'
import { patternFaults } from '../model/sites/faults.ts'
import type { Site } from '../model/sites/site.ts'
import { isSmall, megabytes, sizeFault } from '../model/sites/size.ts'
import { isStream } from '../model/sites/streams.ts'
import { PLACEHOLDER_SETTINGS, takeOverText } from './render/take-over.ts'

const TEXT_BYTES_MAX = 5_000_000
const CHECKED_DIGESTS_MAX = 1_000

/**
 * The digests of the sites in which `renderedSizeFault` has found no fault. One write calls that
 * function several times, and should render the site only once.
 */
const checkedDigests = new Set<string>()

/**
 * Returns the site's configuration.
 * @throws Error if the site cannot be expressed in nginx's configuration, or if the text is too
 * large
 */
export function siteText(id: string, site: Site, settings: Config['sites']): string {
  // The "take-over" text is a file with which an operator can maintain the site by hand.
  const text = takeOverText(id, site, settings)
  const bytes = Buffer.byteLength(text)
  if (bytes <= TEXT_BYTES_MAX) return text
  throw new Error(
    `its nginx configuration would have ${megabytes(bytes)}, and the limit is ${megabytes(TEXT_BYTES_MAX)}: use fewer suffixes and patterns, or give each a path`,
  )
}

/** Like `siteText`, but does not block the agent's event loop. */
export async function siteTextAsync(...args: Parameters<typeof siteText>): Promise<string> {
  return isSmall(args[1]) ? siteText(...args) : inJobThread<typeof siteText>('siteText', ...args)
}

/**
 * Renders a large site, and returns the error message if rendering fails. Otherwise returns null.
 * Small sites are skipped, because `renderingFault` in render/take-over.ts checks them. Sites that
 * a quicker check refuses are skipped too.
 */
export async function renderedSizeFault(id: string, site: Site): Promise<string | null> {
  // TCP and UDP sites need no such check.
  if (isStream(site)) return null
  if (isSmall(site) || sizeFault(site) !== null || patternFaults(site).length > 0) return null
  // The field `applied` records which file of `raft-nginx apply` the site came from. It is left out of the digest,
  // because it does not affect the rendered text.
  const digest = hash('sha256', JSON.stringify([id, { ...site, applied: undefined }]))
  if (checkedDigests.has(digest)) return null
  try {
    await siteTextAsync(id, site, PLACEHOLDER_SETTINGS)
  } catch (error) {
    return messageOf(error)
  }
  if (checkedDigests.size >= CHECKED_DIGESTS_MAX) checkedDigests.clear()
  checkedDigests.add(digest)
  return null
}
