/**
 * The roles that can be granted without having been added.
 *
 * @module
 */

/** The role that has all permissions, as in etcd. */
export const ROOT_ROLE = "root";

/**
 * The role that may read backups. Without the prefix, a role `backup` in a snapshot of etcd
 * would give its users all data.
 */
export const BACKUP_ROLE = "dkv:backup";

export const BUILT_IN_ROLES: readonly string[] = [ROOT_ROLE, BACKUP_ROLE];
