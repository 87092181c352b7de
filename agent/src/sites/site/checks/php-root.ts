/**
 * A site check that asks php-fpm for the site's start page. php-fpm in a container or on another
 * host may have the files under another path than the gateway. It then passes the default health
 * check, and responds to every visitor with "File not found".
 */
import type { GuardContext } from '../../changes/guards/guard.ts'
import { SCRIPT_UNKNOWN } from '../../model/pools/details.ts'
import type { ResolvedLocation } from '../../model/sites/locations.ts'
import { runsPhp } from '../../model/sites/php.ts'
import { POOL, type Prober, startPageCheckOf, upAddresses } from '../../pools/feature.ts'
import {
  type CheckedSite,
  fullFieldName,
  isRetargeted,
  type Remark,
  type SlowSiteCheck,
} from './site-check.ts'

const PROBED_BACKENDS_MAX = 3

export function phpRootCheck(prober: Prober): SlowSiteCheck {
  const checkLocation = async (
    site: CheckedSite,
    location: ResolvedLocation,
    context: GuardContext,
  ): Promise<Remark[]> => {
    const pool = context.after(POOL, location.pool ?? '')
    const check = startPageCheckOf({ id: site.name, site: site.stored, location })
    const php = check?.request?.cgi?.php
    if (!check || !php) return []
    const backends = upAddresses(pool).slice(0, PROBED_BACKENDS_MAX)
    const probes = await prober.probe(backends, check, pool?.group ?? site.stored.group)
    const failed = probes.find(({ detail }) => detail.endsWith(SCRIPT_UNKNOWN))
    if (failed === undefined) return []
    return [
      {
        field: fullFieldName(site, location.owner, location.phpRoot ? 'phpRoot' : 'directory'),
        message: `php-fpm at ${failed.address} does not find ${php.root}${php.script}, so visitors get 404`,
        remedy:
          'if php-fpm runs in a container or on another host, give the directory as it is there with --php-root; otherwise copy the script, and let its user read it',
      },
    ]
  }
  return {
    reason: 'PHP_SCRIPT_UNKNOWN',
    severity: 'inform',
    isLoss: isRetargeted,
    check({ before, after }, context) {
      if (after === null || after.spec.off) return []
      // The request runs the application, so it is sent only if its result may have changed.
      const known = applicationsOf(before, context.before)
      const remarks = [...applicationsOf(after, context.after)]
        .filter(([key]) => !known.has(key))
        .map(([, location]) => checkLocation(after, location, context))
      return remarks.length === 0 ? [] : Promise.all(remarks).then(all => all.flat())
    },
  }
}

/** Returns the first location of each pairing of a directory and php-fpm. */
function applicationsOf(
  site: CheckedSite | null,
  ruleOf: GuardContext['after'],
): Map<string, ResolvedLocation> {
  const found = new Map<string, ResolvedLocation>()
  for (const location of site?.locations.filter(runsPhp) ?? []) {
    const { directory, phpRoot, pool = '' } = location
    const key = JSON.stringify([directory, phpRoot, upAddresses(ruleOf(POOL, pool))])
    if (!found.has(key)) found.set(key, location)
  }
  return found
}
