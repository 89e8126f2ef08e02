package eval

import "pennon/internal/rawjson"

// includedList comes before the list of excluded keys, so that a key in both is excluded.
const includedList = 0

type segmentState struct {
	rules []segmentRule
}

type segmentRule struct {
	when  []clause
	share *share
}

type share struct {
	bucketing
	size uint32
}

func (c *compiler) segment(fields rawjson.Members) {
	c.Version(fields.Take("policy_at"))
	c.keyList(fields.Take("included"))
	c.keyList(fields.Take("excluded"))
	c.state.segment = &segmentState{rawjson.List(&c.Reader, c.takeRules(&fields), c.segmentRule)}
	c.Done(fields)
}

func (c *compiler) segmentRule(f rawjson.Field) segmentRule {
	fields := c.Object(f)
	r := segmentRule{when: rawjson.List(&c.Reader, fields.Take("when"), c.clause)}
	if rollout := fields.Take("rollout"); rollout.Value != "" {
		r.share = c.share(rollout)
	}
	c.Done(fields)
	return r
}

func (c *compiler) share(f rawjson.Field) *share {
	fields := c.Object(f)
	s := &share{bucketing: c.bucketing(&fields)}
	s.size = c.uint32(fields.Take("share"))
	s.hasIfMissing = c.Option(fields.Take("if_missing"))
	if s.total = uint32(c.Uint(fields.Take("of"), weightsMax)); s.total == 0 {
		c.Fail("a share is of 0")
	}
	c.Done(fields)
	return s
}

// inSegment is not known if the segment is missing.
func (e *evaluation) inSegment(n *Node) (within, known bool) {
	if n == nil {
		return false, false
	}
	if n.keys != nil {
		if list := n.keys.find(e.Key); list >= 0 {
			return list == includedList, true
		}
	}
	if len(n.segment.rules) == 0 {
		return false, true
	}
	if outcome, ok := e.memo.recall(n); ok {
		return outcome == 1, true
	}
	for i := range n.segment.rules {
		if r := &n.segment.rules[i]; e.allHold(n, r.when) && (r.share == nil || e.inShare(r.share)) {
			e.memo.remember(n, 1)
			return true, true
		}
	}
	e.memo.remember(n, 0)
	return false, true
}

func (e *evaluation) inShare(s *share) bool {
	if bucket, ok := e.bucket(&s.bucketing); ok {
		return bucket < s.size
	}
	return s.hasIfMissing
}
