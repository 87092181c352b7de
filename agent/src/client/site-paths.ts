/**
 * The `paths` of a site that a program writes. An entry with `suffixes` or `pattern` may leave `path` out, and yet released
 * programs read `path` as a string. An optional field would be read as `string | undefined`, so such an entry has an index
 * signature in its place.
 */

interface HasPaths {
  readonly paths?: readonly object[] | undefined
}

type PathOf<Site extends HasPaths> = NonNullable<Site['paths']>[number]
type WithPaths<Site, Path> = Omit<Site, 'paths'> & { readonly paths?: readonly Path[] | undefined }
type FullPath<Site extends HasPaths> = PathOf<Site> & { readonly path: string }
type PathByMatcher<Site extends HasPaths> = Omit<PathOf<Site>, 'path'> & {
  readonly [path: `path${string}`]: string
}

/** As the cluster returns it: each entry of `paths` has its `path`. */
export type StoredSite<Site extends HasPaths> = WithPaths<Site, FullPath<Site>>

export type WrittenSite<Site extends HasPaths> = WithPaths<
  Site,
  FullPath<Site> | PathByMatcher<Site>
>
