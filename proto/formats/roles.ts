/**
 * The roles that can be granted without having been added.
 *
 * @module
 */

/** The role that has all permissions, as in etcd. */
export const ROOT_ROLE = "root";

/**
 * The role that may read backups. The import of an etcd snapshot brings etcd's users and roles. If
 * this name lacked `dkv:`, the users of an imported role named `backup` could read all data.
 */
export const BACKUP_ROLE = "dkv:backup";

export const BUILT_IN_ROLES: readonly string[] = [ROOT_ROLE, BACKUP_ROLE];
