package gpucheck

// CompareResults lets tests replace compareResults.
var CompareResults = &compareResults
