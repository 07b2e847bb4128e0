<?php
// Copied from the module at every start. These settings are lists, which NC_ variables cannot express.
$CONFIG = [
    'trusted_domains' => array_filter(['localhost', getenv('OVERWRITEHOST'), getenv('MESH_METRICS_HOST')]),
    // Metrics need no login, so serve them only to requests that did not come through the public route.
    'openmetrics_allowed_clients' => [
        getenv('MESH_METRICS_HOST') && !isset($_SERVER['HTTP_X_FORWARDED_FOR']) ? '0.0.0.0/0' : '127.0.0.1/32',
    ],
];
