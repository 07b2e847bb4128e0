<?php
// Included by wp-config.php. Add your own constants here.

define('WP_HOME', getenv('SITE_URL'));
define('WP_SITEURL', getenv('SITE_URL'));

if (getenv('SMTP_HOST')) {
    require_once ABSPATH . 'wp-includes/plugin.php';
    add_filter('wp_mail_from', fn () => getenv('SMTP_FROM'));
    add_action('phpmailer_init', function ($mailer) {
        $mailer->isSMTP();
        $mailer->Host = getenv('SMTP_HOST');
        $mailer->Port = (int) getenv('SMTP_PORT');
        $mailer->SMTPSecure = 'ssl';
        $mailer->SMTPAuth = true;
        $mailer->Username = getenv('SMTP_USER');
        $mailer->Password = file_get_contents(getenv('SMTP_PASSWORD_FILE'));
    });
}
