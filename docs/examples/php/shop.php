<?php
// Evaluates all flags with one OFREP request per page, and reports the experiments that the page showed.

declare(strict_types=1);

/** Returns the decoded response, or null after logging a failure. */
function pennon(string $path, array $body): ?array
{
    $url = getenv('PENNON_URL') . '/v1/environments/' . getenv('PENNON_ENV') . $path;
    $headers = ['Content-Type: application/json'];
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

$user = ['targetingKey' => 'user-42', 'country' => 'DE'];
$response = pennon('/ofrep/v1/evaluate/flags', ['context' => $user]);
$flags = array_column($response['flags'] ?? [], null, 'key');

$checkout = $flags['checkout.new-ui'] ?? [];
echo json_encode($checkout['value'] ?? false), ' ', $checkout['reason'] ?? 'ERROR', "\n";

// Bulk evaluation records no exposures. A subject without a bucketing value is not in the experiment.
if (isset($checkout['value'], $checkout['metadata']['experiment']) && !isset($checkout['metadata']['detail'])) {
    $exposure = [
        'id' => bin2hex(random_bytes(16)),
        'subject_key' => $user['targetingKey'],
        'flag' => $checkout['key'],
        'variant' => $checkout['variant'],
        'experiment' => $checkout['metadata']['experiment'],
    ];
    $result = pennon('/events', ['events' => [$exposure]]);
    if (!empty($result['rejected'])) {
        error_log('Pennon rejected an exposure: ' . json_encode($result));
    }
}
