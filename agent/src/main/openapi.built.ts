/** The OpenAPI document of the store and the site manager. The build computes it: see site-manager-outline.built.ts. */

import { VERSION } from '../lib/os/package-files.ts'
import { openApi } from '../server/http/openapi.ts'
import { routeTable } from '../server/http/target.ts'
import { mountFeatures, type Services } from './features.ts'

const { features } = mountFeatures({} as Services)
const routes = routeTable(features.flatMap(feature => feature.routes))

export const OPEN_API: string = JSON.stringify(openApi({ features, routes, version: VERSION }))
