/** The name of a member or an edge. `.` and `..` are excluded because ids appear in file paths. */
export const NODE_ID = /^(?!\.{1,2}$)[A-Za-z0-9._-]{1,64}$/
