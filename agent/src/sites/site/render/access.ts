/**
 * Renders the option `access` of a site or path. It restricts requests by address (`allow`,
 * `deny`), by password (`auth_basic`), or by asking a login service (access-service.ts). A request
 * must pass all of these checks. With `satisfy: any`, an allowed address only turns the password
 * off: nginx's own `satisfy any` would also join the deny list and the login service.
 *
 * `inherited` has the directives of the operator's `http {}`.
 */
import { directive, entry, type Statements, when } from '../../compiler/output/directives.ts'
import { type Value, verbatim } from '../../compiler/output/values.ts'
import { type Access, restrictsAccess } from '../../model/sites/access.ts'
import { authRequestDirectives } from './access-service.ts'
import type { SiteScope } from './context.ts'
import { digestNamedMap, isInNetworks } from './variables.ts'

const REALM = 'Restricted'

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
    ...when(scope.inherited.has('satisfy') && restrictsAccess(access), directive('satisfy', 'all')),
    ...addresses,
    ...when(addresses.length === 0 && addressList(outer).length > 0, directive('allow', 'all')),
    ...(users
      ? basicAuthDirectives(users, realmOf(access), scope)
      : when(outer?.users, directive('auth_basic', 'off'))),
    ...(service
      ? authRequestDirectives(service, scope)
      : when(outer?.service, directive('auth_request', 'off'))),
  ]
}

export function addressList({ allow, deny = [], satisfy }: Access = {}): Statements {
  const denied = deny.map(network => directive('deny', verbatim(network)))
  if (satisfy === 'any') return [...denied, directive('allow', 'all')]
  return [
    ...denied,
    ...(allow ?? []).map(network => directive('allow', verbatim(network))),
    ...when(allow, directive('deny', 'all')),
  ]
}

/** The realm `off` asks for no password. */
function realmOf({ allow = [], satisfy }: Access = {}): Value {
  if (satisfy !== 'any') return verbatim(REALM)
  return digestNamedMap('realm', isInNetworks(allow), [entry('1', 'off'), entry('default', REALM)])
}

function basicAuthDirectives(
  users: NonNullable<Access['users']>,
  realm: Value,
  scope: SiteScope,
): Statements {
  const entries = Object.entries(users).map(([user, hash]) => `${user}:${hash}\n`)
  return [
    directive('auth_basic', realm),
    // `scope.file` adds a file with this content to the output, and returns its path.
    directive('auth_basic_user_file', verbatim(scope.file('htpasswd', entries.join('')))),
  ]
}
