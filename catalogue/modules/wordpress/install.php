<?php
// Creates the tables and the user `admin` before the site is reachable. A site that has users is only migrated.

define('WP_INSTALLING', true);
$_SERVER['HTTP_HOST'] = parse_url(getenv('SITE_URL'), PHP_URL_HOST);

require_once '/var/www/html/wp-includes/plugin.php';
// By default, WordPress exits with status 0 after errors such as an unreachable database.
add_filter('wp_die_handler', fn () => function ($error) {
    fwrite(STDERR, strip_tags(is_wp_error($error) ? $error->get_error_message() : $error) . "\n");
    exit(1);
});
// The installer would send mail to the placeholder address, and request the site before it is running.
add_filter('pre_wp_mail', fn () => false);
add_filter('pre_http_request', fn () => new WP_Error('installing'));
require '/var/www/html/wp-load.php';
require_once ABSPATH . 'wp-admin/includes/upgrade.php';

if (is_blog_installed() && $wpdb->get_var("SELECT COUNT(*) FROM $wpdb->users") !== '0') {
    wp_upgrade();
    exit;
}
$password = wp_slash(file_get_contents('/run/secrets/admin'));
wp_install($_SERVER['HTTP_HOST'], 'admin', 'admin@noreply.localhost', true, '', $password);
// The installer chooses this structure if it can reach the site.
$wp_rewrite->set_permalink_structure('/%year%/%monthnum%/%day%/%postname%/');
exit(username_exists('admin') ? 0 : 1);
