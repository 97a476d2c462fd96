package hub

// Connections is the number of ranged requests that a download runs at once.
const Connections = 8
