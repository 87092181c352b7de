/**
 * Renders the option `access` of a site or path. It restricts requests by address (`allow`,
 * `deny`), by password (`auth_basic`), or by asking a login service (access-service.ts). A request
 * must pass all of these checks, unless the site has chosen `satisfy any`.
 *
 * `inherited` has the directives of the operator's `http {}`.
 */
import { directive, type Statements, when } from '../../../compiler/output/directives.ts'
import { verbatim } from '../../../compiler/output/values.ts'
import type { SiteLocation } from '../../../model/sites/parts.ts'
import { authRequestDirectives } from './access-service.ts'
import type { SiteScope } from './context.ts'

type Access = NonNullable<SiteLocation['access']>

/** Returns true if these settings restrict the access in any way. */
export function restrictsAccess({ allow, deny = [], users, service }: Access = {}): boolean {
  return deny.length > 0 || (allow ?? users ?? service) !== undefined
}

/**
 * Returns the access directives of a server or location block.
 * @param outer the access settings of the enclosing block. The new block would inherit them, so
 * each check that `outer` has and `access` lacks is switched off.
 */
export function accessDirectives(
  access: Access | undefined,
  outer: Access | undefined,
  scope: SiteScope,
): Statements {
  const { users, service } = access ?? {}
  const addresses = addressList(access)
  return [
    ...satisfy(access, outer, scope),
    ...addresses,
    ...when(addresses.length === 0 && addressList(outer).length > 0, directive('allow', 'all')),
    ...(users
      ? basicAuthDirectives(users, scope)
      : when(outer?.users, directive('auth_basic', 'off'))),
    ...(service
      ? authRequestDirectives(service, scope)
      : when(outer?.service, directive('auth_request', 'off'))),
  ]
}

/**
 * Returns the `satisfy` line, if the block needs one. `satisfy all` is nginx's default, so it is
 * written only where the block could inherit `any`.
 */
function satisfy(
  access: Access | undefined,
  outer: Access | undefined,
  { inherited }: SiteScope,
): Statements {
  if (access?.satisfy === 'any') {
    // With `satisfy any`, an `auth_request` from the operator's `http {}` could admit a visitor who
    // has neither an allowed address nor a password. So it is switched off.
    const noAuthRequest = when(inherited.has('auth_request'), directive('auth_request', 'off'))
    return [directive('satisfy', 'any'), ...(outer?.service ? [] : noAuthRequest)]
  }
  const mayInheritAny = inherited.has('satisfy') || outer?.satisfy === 'any'
  return when(mayInheritAny && restrictsAccess(access), directive('satisfy', 'all'))
}

function addressList({ allow, deny = [] }: Access = {}): Statements {
  return [
    ...deny.map(network => directive('deny', verbatim(network))),
    ...(allow ?? []).map(network => directive('allow', verbatim(network))),
    ...when(allow, directive('deny', 'all')),
  ]
}

function basicAuthDirectives(users: NonNullable<Access['users']>, scope: SiteScope): Statements {
  const entries = Object.entries(users).map(([user, hash]) => `${user}:${hash}\n`)
  return [
    directive('auth_basic', 'Restricted'),
    // `scope.file` adds a file with this content to the output, and returns its path.
    directive('auth_basic_user_file', verbatim(scope.file('htpasswd', entries.join('')))),
  ]
}
