package host

// Attribute is one of a subject's attributes, with what Read returned for it.
type Attribute struct {
	Name  string
	Value Value
	List  any
	Given any
}

// Attributes is a subject's attributes, converted once for many evaluations. Up to eight need no allocation.
type Attributes struct {
	count int
	few   [8]Attribute
	many  []Attribute // all of them, if few is too short
}

// Convert fills a zero value. It keeps no reference to the map, which can therefore stay on the caller's stack.
func (a *Attributes) Convert(given map[string]any) {
	a.count = len(given)
	if a.count > len(a.few) {
		a.many = make([]Attribute, a.count)
	}
	free := a.All()
	for name, raw := range given {
		attribute := &free[0]
		attribute.Name, attribute.Given = name, raw
		attribute.Value, attribute.List = Read(raw)
		free = free[1:]
	}
}

// All returns the attributes in no particular order.
func (a *Attributes) All() []Attribute {
	if a.many != nil {
		return a.many
	}
	return a.few[:a.count]
}

// Find returns nil for an unknown name. For the few attributes of a subject, a scan is faster than a map.
func (a *Attributes) Find(name string) *Attribute {
	all := a.All()
	for i := range all {
		if all[i].Name == name {
			return &all[i]
		}
	}
	return nil
}
