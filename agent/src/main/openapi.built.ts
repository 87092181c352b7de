/** The OpenAPI document of both halves. The build computes it: see fleet-outline.built.ts. */

import { VERSION } from '../shared/os/package-files.ts'
import { openApi } from '../store/http/openapi.ts'
import { routeTable } from '../store/http/target.ts'
import { mountFeatures, type Services } from './features.ts'

const { features } = mountFeatures({} as Services)
const routes = routeTable(features.flatMap(feature => feature.routes))

export const OPEN_API: string = JSON.stringify(openApi({ features, routes, version: VERSION }))
