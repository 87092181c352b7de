/** The build replaces a module `*.built.ts` by the values of its exports. So the store's process loads no code of the site manager. */

import { siteManagerRouteOf } from './channel/pass-requests.ts'
import type { SiteManagerOutline } from './channel/site-manager-child.ts'
import { mountSiteManager } from './site-manager-features.ts'

const features = mountSiteManager({}, false)

export const SITE_MANAGER_OUTLINE: SiteManagerOutline = {
  routes: features.flatMap(({ routes }) => routes.map(siteManagerRouteOf)),
  fields: features.flatMap(({ status }) => status?.field ?? []),
}
