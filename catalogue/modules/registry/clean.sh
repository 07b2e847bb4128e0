#!/bin/sh
# Delete the images that no pull request proposes, and that nobody has needed or pushed recently.
#
# Images are kept by digest, because the push login can move any tag. The registry's API cannot list untagged
# images, so this script unlinks manifests in the storage, and leaves their layers to the garbage collector.
set -eu
keep_days=$1 daily=$2 weekly=$3 monthly=$4
data=/var/lib/registry
store=$data/docker/registry/v2
export LC_ALL=C

# Print the digests in the given files, without their algorithm.
print_digests() {
    grep -ohE '[0-9a-f]{64}' "$@" || [ $? = 1 ]
}

# Keep a service's last list of images of each day, week or month, as backups keep its last restore point.
save_list() {
    folder=$data/backed-up/$1 format=$2 count=$3 list=$4
    mkdir -p "$folder"
    # A period's last restore point may be newer than its last clean-up.
    echo "$list" >> "$folder/$(date -d "@$(($(date +%s) - 86400))" "+$format")"
    echo "$list" > "$folder/$(date "+$format")"
    find "$folder" -type f | sort -r | tail -n "+$((count + 2))" | xargs rm -f
}

remember_needed_images() {
    mkdir -p "$data/deployed"
    cat /opt/mesh/deployed >> "$data/deployed/$(date +%F)"
    cmp -s /opt/mesh/deployed "$data/last-list" || cat /opt/mesh/deployed > "$data/last-list"

    sed -nE 's/^ *"([^"]*)",?$/\1/p' /opt/mesh/backed-up > services
    while read -r identity digests; do
        # A removed service has no digests. Its restore points do not expire, so neither do its lists.
        [ -n "$digests" ] || continue
        save_list "$identity/daily" %F "$daily" "$digests"
        save_list "$identity/weekly" %G-%V "$weekly" "$digests"
        save_list "$identity/monthly" %Y-%m "$monthly" "$digests"
    done < services

    # Forget the services whose backups were purged.
    cut -d ' ' -f 1 services > identities
    for folder in "$data"/backed-up/*; do
        grep -qxF "${folder##*/}" identities || rm -rf "$folder"
    done
}

# Until its manifest arrives, the layers of a push look like garbage.
is_push_active() {
    [ -n "$(find "$store/repositories" -type f -mmin -5)" ]
}

find_manifests() {
    find "$store/repositories" -type f -path '*/_manifests/revisions/sha256/*/link' "$@"
}

# `gitmesh release` tags the image of a pull request as proposed-KEY, and adds closed-KEY once that has ended.
print_proposed_images() {
    find "$store/repositories" -type d -path '*/_manifests/tags/closed-*' -prune > closed
    while read -r tag; do
        proposal=${tag%/*}/proposed-${tag##*/closed-}
        [ ! -d "$proposal" ] || rm -rf "$proposal" "$tag"
    done < closed
    find "$store/repositories" -type f -path '*/_manifests/tags/proposed-*/current/link' > proposed
    while read -r link; do
        print_digests "$link"
    done < proposed
}

[ -d "$store/repositories" ] && [ -d "$store/blobs" ] || exit 0
cd "$(mktemp -d -p /dev/shm)"

# See serve.sh for the locks.
exec 8> "$data/run/cleaning" 9> "$data/run/writing"
while :; do
    if ! is_push_active; then
        flock 8
        flock 9
        is_push_active || break
        flock -u 9
        flock -u 8
    fi
    echo 'waiting for five minutes without a push'
    sleep 60
done

# Even after a failure, but last, because a full disk has no room for the lists before the deletion.
trap remember_needed_images EXIT

# A paused node misses deployments, so a push's days count only until the list last changed.
list_days=0
if cmp -s /opt/mesh/deployed "$data/last-list"; then
    list_days=$((($(date +%s) - $(date -r "$data/last-list" +%s)) / 86400))
fi

find_manifests > manifests
find_manifests -mtime "-$((keep_days + list_days))" > recent
print_digests manifests > stored
sort -u -o stored stored
print_digests /opt/mesh/deployed recent > found
print_proposed_images >> found
[ ! -d "$data/backed-up" ] || print_digests -r "$data/backed-up" >> found
if [ -d "$data/deployed" ]; then
    find "$data/deployed" -type f -mtime "+$keep_days" -exec rm {} +
    print_digests -r "$data/deployed" >> found
fi

# An index needs the manifests that it lists, which may be indexes too.
: > kept
while [ -s found ]; do
    sort -u -o found found
    comm -12 found stored > present
    comm -23 present kept > added
    sort -o kept kept added
    while read -r digest; do
        manifest=$store/blobs/sha256/$(printf %.2s "$digest")/$digest/data
        [ ! -e "$manifest" ] || print_digests "$manifest"
    done < added > found
done
comm -23 stored kept > expired

# Tags go first, so that an interruption leaves none without its image.
find "$store/repositories" -type f -path '*/_manifests/tags/*/current/link' > tags
find "$store/repositories" -type f -path '*/_manifests/tags/*/index/sha256/*/link' > former-tags
awk '
    FILENAME == "expired" { expired["sha256:" $0]; next }
    { link = $0; digest = ""; getline digest < link; close(link) }
    digest in expired { sub("(/current)?/link$", ""); print }
' expired tags former-tags manifests > folders
xargs rm -rf < folders
registry garbage-collect /etc/distribution/writer.yml > /dev/null
echo "deleted $(wc -l < expired) manifests and kept $(wc -l < kept)"
