/**
 * The `paths` of a site. An entry with `suffixes` or `pattern` may leave `path` out when it is written, and yet released programs
 * read `path` as a string. Only the type `any` allows both.
 */

interface HasPaths {
  readonly paths?: readonly object[] | undefined
}

type PathOf<Site extends HasPaths> = NonNullable<Site['paths']>[number]
type WithPaths<Site, Path> = Omit<Site, 'paths'> & { readonly paths?: readonly Path[] | undefined }
type FullPath<Site extends HasPaths> = PathOf<Site> & { readonly path: string }
type WrittenPath<Site extends HasPaths> = Omit<PathOf<Site>, 'path'> & {
  /** A string. */
  // biome-ignore lint/suspicious/noExplicitAny: the head of this file gives the reason
  readonly path?: any
}

/** As the cluster returns it: each entry of `paths` has its `path`. */
export type StoredSite<Site extends HasPaths> = WithPaths<Site, FullPath<Site>>

export type WrittenSite<Site extends HasPaths> = WithPaths<Site, WrittenPath<Site>>
