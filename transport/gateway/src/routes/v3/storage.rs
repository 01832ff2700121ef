//! The routes for backups and images.

use super::{MANAGE, READ, READ_INSTANCE, READ_SOME, WRITE, operation};
use crate::routes::{Argument, ArgumentKind, Mode, REASON, Route, argument};
use crate::v3::content::Content;
use crate::v3::{backups, images, repositories};

const BACKUPS_OF: Argument =
    argument("instance", ArgumentKind::Text, "Lists all of this instance, not the latest of each.");
const CHECKSUM: Argument =
    argument("checksum", ArgumentKind::Text, "The SHA-256 or SHA-512 of the file.");

pub(super) fn backup_routes() -> Vec<Route> {
    vec![
        operation(
            "list_instance_backups",
            "GET /3/instances/{instance_name}/backups",
            READ_INSTANCE,
        )
        .summary("List the backups of an instance")
        .answers(backups::of_instance),
        operation("create_backup", "POST /3/instances/{instance_name}/backups", WRITE)
            .summary("Back an instance up")
            .submits(backups::create),
        operation("restore_instance", "POST /3/instances/{instance_name}/restore", MANAGE)
            .summary("Overwrite its disks with a backup")
            .submits(backups::restore),
        operation("drill_backup", "POST /3/instances/{instance_name}/drill", WRITE)
            .summary("Test that its latest backup boots")
            .submits(backups::drill),
        operation("list_backups", "GET /3/repositories/{repository_name}/backups", READ)
            .summary("List the backups in a repository")
            .answers(backups::of_repository)
            .with_arguments(&[BACKUPS_OF]),
        operation("get_backup", "GET /3/repositories/{repository_name}/backups/{backup_id}", READ)
            .summary("Show a backup")
            .shows(backups::show),
        operation(
            "restore_as_new",
            "POST /3/repositories/{repository_name}/backups/{backup_id}/restore",
            WRITE,
        )
        .summary("Create an instance from a backup")
        .submits(backups::restore_as_new),
        operation(
            "delete_backup",
            "DELETE /3/repositories/{repository_name}/backups/{backup_id}",
            WRITE,
        )
        .summary("Remove a backup")
        .submits(backups::delete),
        operation(
            "update_backup",
            "PATCH /3/repositories/{repository_name}/backups/{backup_id}",
            WRITE,
        )
        .summary("Protect a backup, or end that")
        .submits(backups::update)
        .with_mode(Mode::OutsideConfiguration),
    ]
}

pub(super) fn repository_routes() -> Vec<Route> {
    vec![
        operation("list_repositories", "GET /3/repositories", READ)
            .summary("List backup repositories")
            .answers(repositories::list),
        operation("create_repository", "POST /3/repositories", WRITE)
            .summary("Add a repository")
            .submits(repositories::create),
        operation("get_repository", "GET /3/repositories/{repository_name}", READ)
            .summary("Show a repository")
            .shows(repositories::show),
        operation("update_repository", "PATCH /3/repositories/{repository_name}", WRITE)
            .summary("Change its schedule or retention")
            .submits(repositories::update),
        operation("delete_repository", "DELETE /3/repositories/{repository_name}", WRITE)
            .summary("Forget a repository and its key")
            .submits(repositories::delete),
        operation("list_backup_results", "GET /3/repositories/{repository_name}/results", READ)
            .summary("Show how the latest backups went")
            .answers(repositories::list_results),
        operation("verify_repository", "POST /3/repositories/{repository_name}/verify", WRITE)
            .summary("Read all backups")
            .submits(repositories::verify),
        operation("copy_to_repository", "POST /3/repositories/{repository_name}/copy", WRITE)
            .summary("Copy the new backups of its source")
            .submits(repositories::copy),
        operation("prune_repository", "POST /3/repositories/{repository_name}/prune", WRITE)
            .summary("Remove the expired backups")
            .submits(repositories::prune),
    ]
}

pub(super) fn image_routes() -> Vec<Route> {
    vec![
        operation("list_os", "GET /3/os", READ_SOME)
            .summary("List what can be installed")
            .answers(images::list_os),
        operation("list_images", "GET /3/images", READ_SOME)
            .summary("List images")
            .answers(images::list),
        operation("create_image", "POST /3/images", WRITE)
            .summary("Download an image")
            .submits(images::create),
        operation("get_image", "GET /3/images/{image_name}", READ_SOME)
            .summary("Show an image")
            .shows(images::show),
        operation("upload_image", "PUT /3/images/{image_name}", WRITE)
            .summary("Upload an ISO or a disk image")
            .answers(images::upload)
            .with_arguments(&[CHECKSUM, REASON])
            .with_mode(Mode::Upload)
            .returns(Content::Submitted),
        operation("delete_image", "DELETE /3/images/{image_name}", WRITE)
            .summary("Remove an image")
            .submits(images::delete),
        operation("create_template", "POST /3/instances/{instance_name}/template", WRITE)
            .summary("Make an image of an instance")
            .submits(images::capture),
    ]
}
