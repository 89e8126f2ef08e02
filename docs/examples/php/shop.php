<?php
// Evaluates all flags with one OFREP request per page, and reports what the page read and what the user bought.

declare(strict_types=1);

/** Returns the decoded response, or null after logging a failure. */
function pennon(string $path, array $body): ?array
{
    $url = getenv('PENNON_URL') . '/v1/environments/' . getenv('PENNON_ENV') . $path;
    // With Prefer, a sidecar queues reports.
    $headers = ['Content-Type: application/json', 'Pennon-Usage: 2', 'Prefer: respond-async'];
    if (getenv('PENNON_TOKEN')) {
        $headers[] = 'Authorization: Bearer ' . getenv('PENNON_TOKEN');
    }
    $content = json_encode($body, JSON_THROW_ON_ERROR | JSON_INVALID_UTF8_SUBSTITUTE);
    $request = ['method' => 'POST', 'header' => $headers, 'content' => $content, 'timeout' => 2];
    $text = @file_get_contents($url, false, stream_context_create(['http' => $request]));
    if ($text === false) {
        error_log('Pennon: ' . error_get_last()['message']);
        return null;
    }
    return json_decode($text, true);
}

$user = ['targetingKey' => 'user-42', 'device' => 'device-7', 'country' => 'DE'];
$response = pennon('/ofrep/v1/evaluate/flags', ['context' => $user]);
$flags = array_column($response['flags'] ?? [], null, 'key');

$checkout = $flags['checkout.new-ui'] ?? [];
echo json_encode($checkout['value'] ?? false), ' ', $checkout['reason'] ?? 'ERROR', "\n";

$report = ['context' => $user, 'events' => [], 'counts' => []];
if (isset($checkout['value'])) {
    $report['events'][] = ['id' => bin2hex(random_bytes(16)), 'flag' => $checkout['key'], 'variant' => $checkout['variant']];
    $report['counts'][] = ['flag' => $checkout['key'], 'result' => 'variant', 'name' => $checkout['variant'], 'count' => 1];
} elseif ($checkout) {
    $report['counts'][] = ['flag' => $checkout['key'], 'result' => 'default', 'count' => 1];
}
// An order's id makes a repeated report count once. Its hash has only characters that an event's id allows.
if (isset($argv[1])) {
    $report['events'][] = ['id' => sha1($argv[1]), 'metric' => 'purchase', 'value' => 49.9];
}
foreach (pennon('/page-reports', $report)['rejected'] ?? [] as $event) {
    error_log('Pennon rejected an event: ' . $event['detail']);
}
