<?php
// Evaluates a flag at a relay on this host: php sidecar.php FLAG SUBJECT
[, $flag, $subject] = $argv;
$base = getenv('PENNON_URL') ?: 'http://127.0.0.1:7400';
$request = stream_context_create(['http' => [
    'method' => 'POST',
    'header' => ['Authorization: Bearer ' . getenv('PENNON_TOKEN'), 'Content-Type: application/json'],
    'content' => json_encode(['context' => ['targetingKey' => $subject]]),
    'timeout' => 2,
]]);
$url = "$base/v1/environments/production/ofrep/v1/evaluate/flags/" . rawurlencode($flag);
$result = json_decode(@file_get_contents($url, false, $request) ?: '{}', true);
// After any error, the default applies.
echo json_encode($result['value'] ?? false), ' ', $result['reason'] ?? 'ERROR', "\n";
